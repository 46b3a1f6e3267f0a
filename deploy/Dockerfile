# From the repository's root: docker build -f deploy/Dockerfile -t ostraka:dev .
# `make dist` builds the same image without a container engine.
FROM --platform=$BUILDPLATFORM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
# This includes .git, from which Go takes the version and the commit.
COPY . .
ARG TARGETARCH
RUN CGO_ENABLED=0 GOARCH=$TARGETARCH go build -trimpath -ldflags '-s -w' -o /out/usr/bin/ostraka ./cmd/ostraka
RUN install -D -m 644 /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ca-certificates.crt && \
    echo 'ostraka:x:65532:65532::/data:/sbin/nologin' >/out/etc/passwd && \
    echo 'ostraka:x:65532:' >/out/etc/group && \
    install -d -m 1777 /out/tmp && \
    mkdir /empty

FROM scratch
COPY --from=build /out/ /
COPY --from=build --chown=65532:65532 /empty /data
USER 65532:65532
ENV PATH=/usr/bin
VOLUME /data
EXPOSE 7400/tcp 7401/tcp
ENTRYPOINT ["/usr/bin/ostraka"]
# A cluster of one node, for clients at a port that is published as 127.0.0.1:7400.
CMD ["server", "--id=n1", "--data-dir=/data", "--listen=0.0.0.0:7400", "--advertise=127.0.0.1:7400", \
     "--http-listen=0.0.0.0:7401", "--bootstrap-expect=1"]
