# A static binary on an empty file system. It pulls the Go image and compiles inside:
#
#   docker build -f deploy/docker/release.Dockerfile .
#
# Podman needs the full name of the image.
FROM docker.io/library/golang:1.27.5 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o /waxwing ./cmd/waxwing
RUN go run -C deploy/release . notices >/THIRD_PARTY_NOTICES

FROM scratch
COPY --from=build /src/LICENSE /THIRD_PARTY_NOTICES /
COPY --from=build /waxwing /waxwing
# A named volume takes over the owner and mode of the folder it covers.
COPY --chown=65532:65532 deploy/docker/empty /data
COPY --chown=65532:65532 deploy/docker/empty /ca
COPY --chown=65532:65532 deploy/docker/empty /pki
COPY --chown=65532:65532 deploy/docker/empty /tmp
USER 65532:65532
HEALTHCHECK --interval=5s --start-period=5m CMD ["/waxwing", "healthcheck", "--container"]
ENTRYPOINT ["/waxwing"]
