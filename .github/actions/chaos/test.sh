#!/usr/bin/env bash
# The step of action.yml. It exits as `trireme chaos` does, and with 2 if the test can't begin.
set -u
scratch=$(mktemp -d)
# A cluster of its own leaves those of a self-hosted runner alone.
export KUBECONFIG=$scratch/kubeconfig TRIREME_PROFILE=ci-$$

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo --preserve-env env "PATH=$PATH" "$@"; fi
}

prepare() {
    if [ -n "$PACKAGE" ]; then
        as_root apt-get update && as_root apt-get install --yes "$(realpath "$PACKAGE")" || return
    fi
    as_root bash -c "trireme up ${UP//$'\n'/ }" && as_root bash -eo pipefail -c "$DEPLOY"
}

trap 'as_root trireme delete; as_root rm -rf "$scratch"' EXIT
code=2
if prepare; then
    as_root bash -c "trireme chaos ${CHAOS//$'\n'/ }"
    code=$?
fi
[ ! -e chaos-report ] || as_root chown -R "$(id -u):$(id -g)" chaos-report
case $code in
0) verdict=passed ;;
1) verdict=failed ;;
*) verdict=inconclusive ;;
esac
echo "verdict=$verdict" >>"$GITHUB_OUTPUT"
echo "Chaos test: **$verdict**" >>"$GITHUB_STEP_SUMMARY"
exit "$code"
