# One image for nodes, operator and CLI. The base images are build arguments, so that a build without a
# registry can use stand-ins: --build-arg NODE_IMAGE=… --build-arg NODE_SLIM_IMAGE=…
ARG NODE_IMAGE=docker.io/library/node:24-bookworm
ARG NODE_SLIM_IMAGE=docker.io/library/node:24-bookworm-slim

# Without its scripts, package.json seldom changes. Each change compiles SQLite again, which takes two minutes.
FROM ${NODE_IMAGE} AS packages
WORKDIR /app
COPY package.json ./
RUN npm pkg delete scripts

FROM ${NODE_IMAGE} AS build
WORKDIR /app
COPY --from=packages /app/package.json ./
COPY package-lock.json ./
# If an addon is compiled against the headers of Node.js 24.19 or later, it aborts the process when one of its
# objects is collected outside a context (nodejs/node#65446). Compiled against older headers of 24, it runs on
# all of them.
ARG NODE_HEADERS=24.18.1
RUN cpu=$(node -p process.arch) \
 && mkdir /headers && (cd /headers && npm install --no-audit --no-fund --no-save --ignore-scripts "node-linux-$cpu@$NODE_HEADERS") \
 && npm_config_nodedir=/headers/node_modules/node-linux-$cpu npm_config_build_from_source=true npm ci --no-audit --no-fund \
 && rm -rf /headers
COPY package.json tsconfig.json tsconfig.base.json ./
COPY node node
COPY client client
COPY operator operator
RUN npm run --silent build && npm prune --omit=dev --no-audit --no-fund \
 && find dist node_modules -type f \( -name '*.map' -o -name '*.d.ts' -o -name '*.d.mts' -o -name '*.tsbuildinfo' \) -delete \
 && rm -rf node_modules/better-sqlite3/deps node_modules/better-sqlite3/src node_modules/better-sqlite3/build/Release/obj*

FROM ${NODE_SLIM_IMAGE}
ENV NODE_ENV=production PATH=/app/bin:$PATH
# See LEAN_ENVIRONMENT in node/contract/pod-contract.ts.
ENV NODE_OPTIONS="--max-semi-space-size=4 --v8-pool-size=1" MALLOC_ARENA_MAX="2"
WORKDIR /app
COPY --from=build /app/package.json ./
COPY --from=build /app/node_modules node_modules
COPY --from=build /app/dist dist
RUN mkdir bin && ln -s ../dist/client/cli/main.js bin/dynamokv && chmod +x dist/client/cli/main.js \
 && mkdir -p /var/lib/dynamokv && chown 1000:1000 /var/lib/dynamokv
# For `dynamokv dev`. A container's ports can be published only if it does not listen on its loopback.
ENV DYNAMOKV_LOCAL_DIR=/var/lib/dynamokv DYNAMOKV_LOCAL_LISTEN=0.0.0.0
USER 1000
ENTRYPOINT ["dynamokv"]
CMD ["--help"]
