# Validates each merge request and posts its routing impact as a comment.
# Copy this file to .gitlab-ci.yml. See packaging/ci/README.md in the steerdns repository.
.steerdns:
  image: registry.example.com/steerdns:ci           # your image, built with `--target ci`
  interruptible: true                               # an older pipeline must not overwrite the comment from a newer one
  timeout: 15m

steerdns-review:
  extends: .steerdns
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event" && $CI_MERGE_REQUEST_LABELS =~ /(^|,)viewers-may-move(,|$)/
      variables:
        REVIEW_ACCEPTED: "true"
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  variables:
    GIT_DEPTH: "0"                                  # `steerdns diff` needs the base commit
    REVIEW_FILES: --config steerdns.toml
    REVIEW_LIMITS: --fail-if-moved 5% --fail-if-broken
    REVIEW_COMMIT: $CI_MERGE_REQUEST_SOURCE_BRANCH_SHA
  script:
    # The first variable is set only in merged results pipelines.
    - steerdns-review report "${CI_MERGE_REQUEST_TARGET_BRANCH_SHA:-$CI_MERGE_REQUEST_DIFF_BASE_SHA}"
  artifacts:
    when: always
    expose_as: steerdns report
    paths: [steerdns-review.md]

# Commenting is a separate job so that the job that reads the files under review has no token.
# For merge requests from forks, the report is available only as an artifact.
steerdns-comment:
  extends: .steerdns
  needs: [steerdns-review]
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event" && $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_MERGE_REQUEST_PROJECT_ID
      when: always
  allow_failure: true                               # an expired token must not block an urgent fix
  environment:
    name: steerdns-comment                          # environment scope of the REVIEW_TOKEN variable
    action: verify
  variables:
    GIT_STRATEGY: empty                             # start without a checkout or a stale report from an earlier job
  script:
    - steerdns-review gitlab "$CI_MERGE_REQUEST_IID"
