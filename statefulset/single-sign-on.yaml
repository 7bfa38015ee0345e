# Chart values that add oauth2-proxy to each pod: see docs/operations/single-sign-on.md.
# Replace the host names and the image, and route https://corndogs.example to the service's port 4180.
access:
  rules: |
    [[issuer]]
    name = "https://login.example"
    audience = "corndogs"
    discover = true
    combine_roles = true

    [[caller]]
    name = "engineers"
    claims = [{ iss = "https://login.example", groups = "engineering" }]
    may = [{ roles = ["monitor"], queues = ["*"] }]

service:
  extraPorts:
    - {name: sign-in, port: 4180, targetPort: sign-in}

extraContainers:
  # A pod serves workers only while all its containers are ready, so this one has no probes.
  - name: oauth2-proxy
    image: registry.example/oauth2-proxy:v7.15.1
    args:
      - --provider=oidc
      - --oidc-issuer-url=https://login.example
      # With discovery, the proxy would exit if it started while the provider is down, and keep its pod from becoming ready.
      # Copy the three URLs from https://login.example/.well-known/openid-configuration.
      - --skip-oidc-discovery
      - --login-url=https://login.example/auth
      - --redeem-url=https://login.example/token
      - --oidc-jwks-url=https://login.example/jwks
      - --client-id=corndogs
      - --redirect-url=https://corndogs.example/oauth2/callback
      - --http-address=0.0.0.0:4180
      # With client TLS, use port 8080, where /metrics needs no role, and limit --email-domain to your own domains.
      - --upstream=http://127.0.0.1:5080
      - --pass-authorization-header
      - --cookie-refresh=1m
      - --scope=openid email profile offline_access
      - --email-domain=*
      - --cookie-samesite=lax
      - --code-challenge-method=S256
    # This secret has the keys OAUTH2_PROXY_CLIENT_SECRET and OAUTH2_PROXY_COOKIE_SECRET. Create it first.
    envFrom:
      - secretRef: {name: oauth2-proxy}
    ports:
      - {name: sign-in, containerPort: 4180}
    resources:
      requests: {cpu: 10m, memory: 64Mi}
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
