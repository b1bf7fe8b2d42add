# One image for nodes, operator and CLI.
ARG NODE_IMAGE=docker.io/library/node:24-bookworm-slim

FROM ${NODE_IMAGE} AS build
WORKDIR /app
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts --no-audit --no-fund
COPY tsconfig.compile.json tsconfig.base.json ./
COPY node node
COPY common common
COPY client client
COPY cli cli
COPY operator operator
COPY release/bundle.ts release/
RUN npm run --silent compile && npm prune --omit=dev --ignore-scripts --no-audit --no-fund \
 && find dist node_modules -type f \( -name '*.map' -o -name '*.d.ts' -o -name '*.d.mts' -o -name '*.tsbuildinfo' \) -delete \
 && rm -rf node_modules/better-sqlite3/deps node_modules/better-sqlite3/src \
 && find node_modules/better-sqlite3/prebuilds -type f ! -name "linux*-$(node -p process.arch).node" -delete

FROM ${NODE_IMAGE}
# The kernel discards a signal to PID 1 unless it has a handler. A server installs its own only once it has started,
# so as PID 1 it would miss an early SIGTERM and run until the end of the grace period.
RUN apt-get update && apt-get install -y --no-install-recommends tini && rm -rf /var/lib/apt/lists
ENV NODE_ENV=production PATH=/app/bin:$PATH
WORKDIR /app
COPY LICENSE package.json ./
COPY --from=build /app/node_modules node_modules
COPY --from=build /app/dist dist
RUN mkdir bin && ln -s ../dist/cli/main.js bin/dynamokv && chmod +x dist/cli/main.js \
 && mkdir -p /var/lib/dynamokv && chown 1000:1000 /var/lib/dynamokv
# Settings for `dynamokv dev`. Published container ports cannot reach a listener that is bound to loopback.
ENV DYNAMOKV_LOCAL_DIR=/var/lib/dynamokv DYNAMOKV_LOCAL_LISTEN=0.0.0.0
USER 1000
ENTRYPOINT ["tini", "--", "dynamokv"]
CMD ["--help"]
