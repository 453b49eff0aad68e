# The relay's image: one static binary, the roots of the usual certificate authorities, an unprivileged user, no shell.
#
#   docker build --build-arg VERSION=v1.2.3 -t relay .
#
# The compiler runs on the machine's own platform, for whatever platform the image is.
# Its version also builds the archives of a release, and runs CI: .github/actions/go reads it from this line.
FROM --platform=$BUILDPLATFORM golang:1.27.5-alpine AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG VERSION=dev
ARG TARGETOS
ARG TARGETARCH
RUN CGO_ENABLED=0 GOOS=${TARGETOS} GOARCH=${TARGETARCH} \
  go build -trimpath -ldflags "-s -w -X github.com/relay/relay/internal/app.version=${VERSION}" -o /out/relay .
# The audit, verify, repair and prune sort in temporary files.
RUN mkdir /out/tmp
RUN GOOS=${TARGETOS} GOARCH=${TARGETARCH} sh deploy/notices.sh /out/THIRD_PARTY_NOTICES
RUN printf '%s\n' "" "/etc/ssl/certs/ca-certificates.crt has Mozilla's root certificates (https://wiki.mozilla.org/CA), under the" \
  "Mozilla Public License 2.0: https://www.mozilla.org/MPL/2.0/" >>/out/THIRD_PARTY_NOTICES

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/relay /relay
COPY --from=build /src/LICENSE /out/THIRD_PARTY_NOTICES /licenses/
COPY --from=build --chown=65532:65532 /out/tmp /tmp
USER 65532:65532
ENTRYPOINT ["/relay"]
CMD ["run"]
