name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions: {}

env:
  TAG: ${{ github.ref_name }}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      # Debian 12 is the oldest supported distribution, and the binary needs the glibc that it is built with.
      - name: Build the Debian image
        run: docker build --tag plimsoll-ci .ci

      # The runner's Docker engine builds the container image.
      - name: Build the packages
        run: |
          docker run --rm --env TAG --volume /var/run/docker.sock:/var/run/docker.sock \
            --volume "$PWD:/checkout:ro" --volume "$RUNNER_TEMP/dist:/dist" --workdir /plimsoll \
            plimsoll-ci sh -ec 'cp -R /checkout/. .; exec cargo xtask dist --image --tag "$TAG" --out /dist'

      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: ${{ runner.temp }}/dist
          if-no-files-found: error

  # A job of its own, so that no code of the project or its dependencies runs with a token that can write.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist

      - name: Check the files
        run: sha256sum --check --strict SHA256SUMS

      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$TAG" --verify-tag --title "$TAG" --notes "CHANGELOG.md lists the changes." ./*
