name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "parts=$(scripts/verify_all.sh parts | jq -R . | jq -s -c .)" >>"$GITHUB_OUTPUT"

  # All parts together would exceed a job's time limit.
  verify-all:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    uses: ./.github/workflows/make.yml
    with:
      target: verify-all
      parts: ${{ matrix.part }}

  advisories:
    uses: ./.github/workflows/make.yml
    with:
      target: verify-all
      parts: advisories
