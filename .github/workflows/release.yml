# Publishes a release when a tag such as v0.1.0 is pushed: see "Release" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/complete.yml

  build:
    needs: tests
    name: ${{ matrix.architecture }}
    strategy:
      matrix:
        include:
          - {architecture: x86_64, runner: ubuntu-24.04}
          - {architecture: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
      REGISTRY: ghcr.io/${{ github.repository }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0       # tests/packages installs from a clone of this one
      - name: Check the version
        run: |
          version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [[ $GITHUB_REF_NAME != "v$version" ]]; then
              echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
              exit 1
          fi
          grep -qF "## [$version]" CHANGELOG.md || { echo "CHANGELOG.md has no section [$version]" >&2; exit 1; }
      - name: Build and test the packages
        run: |
          deploy/packages/build
          sudo --preserve-env env "PATH=$PATH" tests/packages --all dist
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.architecture }}
          path: dist
      - name: Push the images
        env:
          GITHUB_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GITHUB_TOKEN"
          for file in deploy/images/*.Dockerfile; do
              name=$(basename "$file" .Dockerfile)
              image=${REGISTRY,,}/$name:${GITHUB_REF_NAME#v}-$ARCHITECTURE
              docker tag "$name:dev" "$image"
              docker push "$image"
          done

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write      # the release
      packages: write      # images and chart
      id-token: write      # signatures
      attestations: write
    env:
      GITHUB_TOKEN: ${{ github.token }}
      REGISTRY: ghcr.io/${{ github.repository }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with:
          path: release
          merge-multiple: true
      - name: Join the images of both architectures
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GITHUB_TOKEN"
          for file in deploy/images/*.Dockerfile; do
              image=${REGISTRY,,}/$(basename "$file" .Dockerfile):${GITHUB_REF_NAME#v}
              docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
          done
      - name: Package the chart and the manifest, with the addresses of this release
        run: |
          runbooks=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/runbooks.md
          sed -i -e "s|^  repository: |&${REGISTRY,,}/|" -e "s|^  tag: dev|  tag: ${GITHUB_REF_NAME#v}|" \
              -e "s|docs/runbooks.md|$runbooks|" charts/hcube/values.yaml
          deploy/render
          cp deploy/hcube.yaml release/
          helm package charts/hcube --version "${GITHUB_REF_NAME#v}" --destination release
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GITHUB_TOKEN"
          helm push release/hcube-*.tgz "oci://${REGISTRY,,}/charts"
      - name: List the dependencies (SBOM)
        uses: anchore/sbom-action@v0
        with:
          path: .
          output-file: release/hcube.spdx.json
          upload-artifact: false
          upload-release-assets: false
      - name: Add install script and checksums
        run: |
          sed "s|^releases=.*|releases=\${HCUBE_RELEASES:-$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases}|" \
              deploy/install.sh >release/install.sh
          cd release
          sha256sum -- * >SHA256SUMS
      # Check a file with `gh attestation verify FILE --repo OWNER/NAME`.
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: release/SHA256SUMS
      - name: Create the release, with its section of the change log
        run: |
          awk -v heading="## [${GITHUB_REF_NAME#v}]" \
              'index($0, "## [") == 1 { wanted = index($0, heading) == 1; next } wanted' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --title "hcube ${GITHUB_REF_NAME#v}" --notes-file notes.md release/*
