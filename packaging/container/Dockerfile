# syntax=docker/dockerfile:1
# Container images for steerdns. The default image contains one static binary and runs unprivileged. Build from the repository root:
#
#   docker build --file packaging/container/Dockerfile --tag steerdns .
#   docker build --file packaging/container/Dockerfile --tag steerdns:git --target with-git .
#   docker build --file packaging/container/Dockerfile --tag steerdns:ci --target ci .
#
# `with-git` adds git, ssh and a shell, for loading zones from Git and for `exec` health checks. `ci` runs the jobs in packaging/ci.

# On Alpine, Rust links binaries statically.
FROM rust:1.100-alpine AS build
RUN apk add --no-cache git musl-dev
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --locked --profile dist \
 && cargo run --locked --package steerdns-pages --example pages -- target/pages \
 && mkdir -p /out/usr/bin /out/usr/share/doc/steerdns /out/etc/steerdns /out/var/lib/steerdns \
 && cp target/dist/steerdns /out/usr/bin/ \
 && cp target/pages/third-party-licences LICENSE-APACHE LICENSE-MIT geoip/NOTICE /out/usr/share/doc/steerdns/ \
 && cp -r packaging/container/steerdns.toml packaging/etc/zones /out/etc/steerdns/ \
 && chown 65532:65532 /out/var/lib/steerdns && chmod 700 /out/var/lib/steerdns

FROM alpine:3 AS with-git
RUN apk add --no-cache ca-certificates git openssh-client tini \
 && adduser -D -H -u 65532 -h /var/lib/steerdns steerdns
COPY --from=build /out /
USER 65532:65532
VOLUME /var/lib/steerdns
EXPOSE 5300/udp 5300/tcp 9353/tcp
HEALTHCHECK --start-period=60s CMD ["/usr/bin/steerdns", "status"]
# The init reaps the children of scripts that timed out, and passes signals on.
ENTRYPOINT ["/sbin/tini", "--", "/usr/bin/steerdns"]
CMD ["serve"]

# CI runners start a shell, so this image has no entrypoint. It runs as root because other users cannot write to GitHub's workspace.
FROM alpine:3 AS ci
RUN apk add --no-cache ca-certificates curl git jq
COPY --from=build /out/usr /usr
COPY packaging/ci/steerdns-review /usr/bin/

FROM scratch
COPY --from=build /out /
USER 65532:65532
# State directory and control socket. The rest of the file system can be read-only (`docker run --read-only`).
VOLUME /var/lib/steerdns
EXPOSE 5300/udp 5300/tcp 9353/tcp
HEALTHCHECK --start-period=60s CMD ["/usr/bin/steerdns", "status"]
ENTRYPOINT ["/usr/bin/steerdns"]
CMD ["serve"]
