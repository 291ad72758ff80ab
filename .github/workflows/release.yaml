# Builds, tests and publishes the release of a version tag. See docs/releasing.md.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

env:
  TAG: ${{ github.ref_name }}
  BASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}

jobs:
  # This job runs the code of all dependencies, so it can write nothing.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions:
      contents: read
    outputs:
      image: ${{ steps.name.outputs.image }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - run: make publish STEPS=check
      - name: Name the image, in the lower case that registries require
        id: name
        run: echo "image=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_OUTPUT"
      - run: .github/free-disk
      - run: .github/debian/run make release release-test BASE_URL="$BASE_URL" IMAGE="$IMAGE"
        env:
          IMAGE: ${{ steps.name.outputs.image }}
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: release
          path: deploy/out/release
          if-no-files-found: error
          retention-days: 7

  # The release's page comes last, so that it never names an image or an attestation that is missing.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # for the release's page and files
      packages: write # for the image and the chart
      id-token: write # to sign the attestations
      attestations: write # to store them
    env:
      IMAGE: ${{ needs.build.outputs.image }}
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          name: release
          path: deploy/out/release
      - name: Log in for skopeo, Helm and the attestations, which all read Docker's credentials
        run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        env:
          TOKEN: ${{ github.token }}
      - id: registry
        run: make publish STEPS='image chart' DIGESTS="$GITHUB_OUTPUT"
      - name: Attest the files
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-path: deploy/out/release/*
      - name: Attest the image
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ steps.registry.outputs.image }}
          subject-digest: ${{ steps.registry.outputs.image-digest }}
          push-to-registry: true
      - name: Attest the chart
        uses: actions/attest-build-provenance@977bb373ede98d70efdf65b84cb5f73e068dcc2a # v3.0.0
        with:
          subject-name: ${{ steps.registry.outputs.chart }}
          subject-digest: ${{ steps.registry.outputs.chart-digest }}
          push-to-registry: true
      - run: make publish STEPS=files
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
