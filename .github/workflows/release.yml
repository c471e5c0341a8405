# A tag such as v1.2.3 or v1.2.3-rc.1 publishes the images and drafts a release with the files of
# "make dist".
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    runs-on: ubuntu-24.04
    container: golang:1.26-bookworm # the images take their tools from the build host's Debian release
    timeout-minutes: 180
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that the tag is a version
        run: test "v$(hack/version "$GITHUB_REF_NAME")" = "$GITHUB_REF_NAME"
      - name: make dist
        env:
          MAINTAINER: ${{ vars.PACKAGE_MAINTAINER }}
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -qq
          make dist VERSION="$GITHUB_REF_NAME" REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
      id-token: write # signs the provenance
      attestations: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - name: Attest the provenance of the files
        # For a private repository, GitHub stores attestations only with an enterprise plan.
        if: ${{ !github.event.repository.private }}
        uses: actions/attest-build-provenance@v4
        with:
          subject-checksums: SHA256SUMS
      - name: Push the images
        run: |
          skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for archive in *.oci.tar; do
            skopeo copy --all "oci-archive:$archive" "docker://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/${archive%%_*}:$GITHUB_REF_NAME"
          done
      - name: Draft the release
        run: |
          flags=(--repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes)
          [[ $GITHUB_REF_NAME != *-* ]] || flags+=(--prerelease)
          gh release create "$GITHUB_REF_NAME" "${flags[@]}" ./*
