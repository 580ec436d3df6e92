# A tag publishes the Debian packages (amd64 and arm64) with their checksums, and the agent's image on GHCR.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  package:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-latest }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    # Built on what it is installed on: the newest symbol of the C library decides where it runs.
    container: debian:bookworm
    steps:
      - name: Install what fetches the rest
        run: apt-get update && apt-get install --yes --no-install-recommends binutils bzip2 ca-certificates curl git make
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@master
        with:
          toolchain: 1.100.1
      - uses: mamba-org/setup-micromamba@v2
      - name: Build
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make deb MAJORS="15 16 17 18"
          cd target/debian
          test -e "pgaa-agent_${GITHUB_REF_NAME#v}_${{ matrix.architecture }}.deb"
      - uses: actions/upload-artifact@v4
        with:
          name: package-${{ matrix.architecture }}
          path: target/debian/
          if-no-files-found: error

  publish:
    needs: package
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: package-*
          merge-multiple: true
          path: package
      - name: Write the checksums
        run: cd package && sha256sum ./*.deb >SHA256SUMS
      - name: Attach the packages to the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes package/*

  image:
    needs: package
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: package-*
          merge-multiple: true
          path: target/debian
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ github.token }}
      - uses: docker/metadata-action@v5
        id: meta
        with:
          images: ghcr.io/${{ github.repository_owner }}/pgaa-agent
          tags: type=semver,pattern={{version}}
      - uses: docker/build-push-action@v6
        with:
          context: .
          file: packaging/oci/Containerfile
          push: true
          platforms: linux/amd64,linux/arm64
          tags: ${{ steps.meta.outputs.tags }}
          labels: ${{ steps.meta.outputs.labels }}
