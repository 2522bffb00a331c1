# The build context is a directory that contains eraft's npm packages for Linux. See docs/how-to/deploy/docker.md.
# The base image must use glibc, so Alpine does not work.
ARG BASE=node:22-bookworm-slim

FROM ${BASE} AS install
COPY *.tgz /tmp/packages/
RUN npm install --prefix /opt/eraft --ignore-scripts --no-audit --no-fund /tmp/packages/*.tgz

FROM ${BASE}
COPY --from=install /opt/eraft /opt/eraft
# The last command loads the native addon, so the build fails if the addon is incompatible with this image.
RUN ln -s /opt/eraft/node_modules/.bin/eraft /usr/local/bin/eraft \
 && install -d -o 1000 -g 1000 -m 700 /var/lib/eraft \
 && node /opt/eraft/node_modules/eraft/native/index.js

# On a non-loopback address, eraft refuses to start without TLS and access control.
ENV ERAFT_LISTEN=0.0.0.0:2460
# A subdirectory, because the top directory of the volume may be owned by root.
ENV ERAFT_DATA_DIR=/var/lib/eraft/data
USER 1000:1000
VOLUME /var/lib/eraft
EXPOSE 2460 2470

# Tries HTTPS, then HTTP. The certificate is not verified: the request stays in the container and carries no secret.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["node", "-e", "\
  const target = { host: '127.0.0.1', port: 2460, path: '/health', rejectUnauthorized: false }; \
  const exit = (response) => process.exit(response.statusCode === 200 ? 0 : 1); \
  require('https').get(target, exit).on('error', () => require('http').get(target, exit));"]

ENTRYPOINT ["eraft"]
CMD ["serve"]
