# Builds, signs and publishes the release of a tag. It has not run yet.
#
# It needs the environment "release" with the variables REGISTRY (a host) and REGISTRY_USER and the secret
# REGISTRY_TOKEN, and PyPI and npm must know this workflow as a trusted publisher of waxwing-mq.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  build: # runs the tools of other people, so it may neither sign nor publish
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache: false
      - name: The sources have the version of the tag
        run: make version VERSION="$GITHUB_REF_NAME" && git diff --exit-code
      - run: make release VERSION="$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
  publish:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write # the release and the tags of contrib
      id-token: write # signatures without a key, and trusted publishing
    env:
      GH_TOKEN: ${{ github.token }}
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - uses: sigstore/cosign-installer@v3
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      - name: Sign the checksums of all files
        run: cosign sign-blob --yes --bundle dist/SHA256SUMS.sigstore.json dist/SHA256SUMS
      - name: Push and sign the image and the chart
        env:
          REGISTRY_USER: ${{ vars.REGISTRY_USER }}
          REGISTRY_TOKEN: ${{ secrets.REGISTRY_TOKEN }}
        run: |
          version=${GITHUB_REF_NAME#v} owner=$REGISTRY/$GITHUB_REPOSITORY_OWNER
          docker login "$REGISTRY" -u "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_TOKEN"
          helm registry login "$REGISTRY" -u "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_TOKEN"
          skopeo copy --all --digestfile digest "oci-archive:dist/waxwing_${version}_image.oci.tar" \
            "docker://$owner/waxwing:$version"
          helm push "dist/waxwing-$version.tgz" "oci://$owner/charts"
          cosign sign --yes "$owner/waxwing@$(cat digest)" "$owner/charts/waxwing:$version"
      - name: Tag the modules in contrib
        run: |
          for module in contrib/*/go.mod; do git tag -f "$(dirname "$module")/$GITHUB_REF_NAME"; done
          git push origin 'refs/tags/contrib/*'
      - name: Publish all files, the jar among them
        run: |
          awk '/^## /{n++; next} n == 1' CHANGELOG.md >notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file notes.md "--prerelease=$PRERELEASE" dist/*
        env:
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
      - run: npm publish --provenance --tag "$CHANNEL" ./dist/waxwing-mq-*.tgz
        env:
          CHANNEL: ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}
      - run: mkdir wheel && cp dist/*.whl wheel
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: wheel
