#!/usr/bin/env bash
# build.sh DIR RELEASE...: builds what needs the network or a compiler, before the test leaves the machine's network.
# This source becomes the release 0.0.2, and each RELEASE that is a version. "released" is the latest real release.
# "workers" is no release, but the programs in testdata/worker.
set -euo pipefail
dir=$1
shift
programs=${XDG_CACHE_HOME:-$HOME/.cache}/waxwing-kubernetes # go links them again only if they have changed
v=k8s.io/component-base/version
version=$(go list -C programs -m -f '{{.Version}}' k8s.io/kubernetes)
IFS=. read -r major minor _ <<<"${version#v}"
go build -C programs -ldflags "-s -w -X $v.gitVersion=$version -X $v.gitMajor=$major -X $v.gitMinor=$minor" \
  -o "$programs/" tool ./coredns ./cert-manager
go build -C ../s3 -o "$programs/" tool # an S3 server
mkdir -p "$dir/bin" "$dir/crds"
ln -s "$programs"/* "$dir/bin"
mv "$dir/bin/server" "$dir/bin/etcd"

# build_release SOURCE VERSION FOLDER
build_release() {
  go run -C "$1/deploy/release" . -platforms "linux/$(go env GOARCH)" -version "$2" -out "$dir/$3" >/dev/null
}

for release in 0.0.2 "$@"; do
  if [ "$release" = released ]; then
    # The latest release comes from its own commit, so that it has its own chart.
    read -r released _ _ commit < <(awk '/^[0-9]/ && $4 != "-"' ../../testdata/formats/RELEASES | tail -n 1)
    git clone -q --no-checkout ../.. "$dir/source"
    git -C "$dir/source" checkout -q "$commit"
    build_release "$dir/source" "v$released" released
  elif [ "$release" = workers ]; then
    CGO_ENABLED=0 go build -o "$dir/workers/" ./testdata/worker
    cp -r testdata/worker/worker.py ../../client/python/src/waxwing_mq "$dir/workers"
    python3 -m pip install --quiet --target "$dir/workers" "$(grep '^msgpack==' ../../client/python/requirements-check.txt)"
  else
    build_release ../.. "$release" "$release"
    touch "$dir/$release/waxwing-mq-$release.tgz" # The page must not take the npm package for the chart.
  fi
done
tar xf "$dir"/0.0.2/*.tar.gz -C "$dir/bin" --strip-components 1 --wildcards '*/waxwing'

folder_of() { go mod download -C programs -json "$1" | sed -n 's/.*"Dir": "\(.*\)",/\1/p'; }
cp "$(folder_of github.com/cert-manager/cert-manager)"/deploy/crds/cert-manager.io_*.yaml "$dir/crds"
operator=$(folder_of github.com/prometheus-operator/prometheus-operator@v0.89.0)
cp "$operator/example/prometheus-operator-crd/monitoring.coreos.com_servicemonitors.yaml" "$dir/crds"
