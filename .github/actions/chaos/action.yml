name: Trireme chaos test
description: Deploys an application or an operator's CRDs in a local cluster, tests it under faults, and keeps the reports.
inputs:
  package:
    description: The path of Trireme's Debian package. Leave it out if Trireme is installed.
    default: ""
  up:
    description: The arguments of `trireme up`. An operator needs `--api-faults`.
    default: -n 3 --upstream-timings
  deploy:
    description: Shell commands that deploy what is tested, and wait until it is ready. They run as root.
    required: true
  chaos:
    description: The arguments of `trireme chaos`, as in a shell. They begin with `run` or `operator`.
    required: true
  artifact:
    description: The name of the artifact with the reports.
    default: chaos-report
outputs:
  verdict:
    description: passed, failed or inconclusive. The step succeeds only if the test has passed.
    value: ${{ steps.test.outputs.verdict }}
runs:
  using: composite
  steps:
    - id: test
      shell: bash
      env:
        PACKAGE: ${{ inputs.package }}
        UP: ${{ inputs.up }}
        DEPLOY: ${{ inputs.deploy }}
        CHAOS: ${{ inputs.chaos }}
      run: '"$GITHUB_ACTION_PATH/test.sh"'
    - if: always()
      uses: actions/upload-artifact@v4
      with:
        name: ${{ inputs.artifact }}
        path: chaos-report
        if-no-files-found: ignore
