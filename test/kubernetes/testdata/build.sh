#!/usr/bin/env bash
# build.sh DIR: builds what needs the network or a compiler, before the test leaves the machine's network.
set -euo pipefail
dir=$1
programs=${XDG_CACHE_HOME:-$HOME/.cache}/waxwing-kubernetes # go links them again only if they have changed
v=k8s.io/component-base/version
version=$(go list -C programs -m -f '{{.Version}}' k8s.io/kubernetes)
IFS=. read -r major minor _ <<<"${version#v}"
go build -C programs -ldflags "-s -w -X $v.gitVersion=$version -X $v.gitMajor=$major -X $v.gitMinor=$minor" \
  -o "$programs/" tool ./coredns
go build -C ../s3 -o "$programs/" tool # an S3 server
mkdir -p "$dir/bin" "$dir/crds"
ln -s "$programs"/* "$dir/bin"
mv "$dir/bin/server" "$dir/bin/etcd"

for release in 0.0.1 0.0.2; do
  go run -C ../../deploy/release . -platforms "linux/$(go env GOARCH)" -version $release -out "$dir/$release" >/dev/null
  touch "$dir/$release/waxwing-mq-$release.tgz" # The page must not take the npm package for the chart.
done
tar xf "$dir"/0.0.2/*.tar.gz -C "$dir/bin" --strip-components 1 --wildcards '*/waxwing'

crd() { cp "$(go mod download -json "$1" | sed -n 's/.*"Dir": "\(.*\)",/\1/p')/$2" "$dir/crds"; }
crd github.com/cert-manager/cert-manager@v1.21.3 deploy/crds/cert-manager.io_certificates.yaml
crd github.com/prometheus-operator/prometheus-operator@v0.89.0 \
  example/prometheus-operator-crd/monitoring.coreos.com_servicemonitors.yaml
