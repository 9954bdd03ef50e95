# An image for local use, from a binary that exists already. It has no licence notices, and needs no other image:
#
#   CGO_ENABLED=0 GOOS=linux go build -o bin/waxwing-linux ./cmd/waxwing
#   docker build -f deploy/docker/prebuilt.Dockerfile .
#
# It is a file of its own because Docker without buildx also builds the stages that a target does not need.
# An empty image cannot run a check, so the hint is a step: builders print it next to their error.
FROM scratch
ARG BINARY=bin/waxwing-linux
ARG IF_THE_NEXT_STEP_FAILS="first run: CGO_ENABLED=0 GOOS=linux go build -o bin/waxwing-linux ./cmd/waxwing"
COPY ${BINARY} /waxwing
# A named volume takes over the owner and mode of the folder it covers.
COPY --chown=65532:65532 deploy/docker/empty /data
COPY --chown=65532:65532 deploy/docker/empty /ca
COPY --chown=65532:65532 deploy/docker/empty /pki
COPY --chown=65532:65532 deploy/docker/empty /tmp
USER 65532:65532
HEALTHCHECK --interval=5s --start-period=5m CMD ["/waxwing", "healthcheck", "--container"]
ENTRYPOINT ["/waxwing"]
