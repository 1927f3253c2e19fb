# Validates each pull request and posts its routing impact as a comment.
# Copy this file to .github/workflows/steerdns.yml. See packaging/ci/README.md in the steerdns repository.
name: steerdns

# Do not use `pull_request_target`: it would expose a token with write access to a job that reads untrusted files.
on:
  pull_request:
    types: [opened, reopened, synchronize, labeled, unlabeled]

permissions:
  contents: read
  pull-requests: write

# Allow one run per pull request, so that an older run cannot overwrite the comment from a newer one.
concurrency:
  group: steerdns-${{ github.event.pull_request.number }}
  cancel-in-progress: true

jobs:
  review:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    container: registry.example.com/steerdns:ci     # your image, built with `--target ci`
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0                            # `steerdns diff` needs the base commit
          persist-credentials: false

      # HEAD is the merge commit for the pull request, so HEAD^ is the base.
      - name: Validate the configuration and report the routing impact
        run: steerdns-review report HEAD^
        env:
          REVIEW_FILES: --config steerdns.toml
          REVIEW_LIMITS: --fail-if-moved 5% --fail-if-broken
          REVIEW_ACCEPTED: ${{ contains(github.event.pull_request.labels.*.name, 'viewers-may-move') }}
          REVIEW_COMMIT: ${{ github.event.pull_request.head.sha }}

      # Pull requests from forks have a read-only token. Their report appears only in the job summary.
      - name: Post the report as a comment
        if: ${{ !cancelled() && github.event.pull_request.head.repo.full_name == github.repository }}
        continue-on-error: true                     # a failure to comment must not block an urgent fix
        run: steerdns-review github "$NUMBER"
        env:
          NUMBER: ${{ github.event.pull_request.number }}
          REVIEW_TOKEN: ${{ github.token }}
