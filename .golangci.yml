version: "2"
run:
  timeout: 40m
  build-tags: [full, guest]
linters:
  default: none
  enable:
    - bodyclose
    - containedctx
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - exhaustive
    - fatcontext
    - forbidigo
    - gocritic
    - govet
    - ineffassign
    - misspell
    - modernize
    - noctx
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - unconvert
    - unparam
    - unused
    - usetesting
  settings:
    depguard:
      rules:
        # Upstream's code is used for the API and for serving it, never for the
        # work that is Holdfast's own. ARCHITECTURE.md gives the reason.
        all:
          list-mode: lax
          allow:
            - k8s.io/kubernetes/pkg/api/
            - k8s.io/kubernetes/pkg/apis/
            - k8s.io/kubernetes/pkg/features
            - k8s.io/kubernetes/pkg/fieldpath
            - k8s.io/kubernetes/pkg/generated/openapi
            - k8s.io/kubernetes/pkg/printers
            - k8s.io/kubernetes/pkg/proxy$ # the change trackers, not the proxiers
            - k8s.io/kubernetes/pkg/registry/
          deny:
            - pkg: k8s.io/kubernetes
              desc: only what ARCHITECTURE.md allows; the kubelet's and the volumes' work is ours
            - pkg: github.com/pkg/errors
              desc: use fmt.Errorf with %w
            - pkg: github.com/stretchr/testify
              desc: use testing and go-cmp
            - pkg: log$
              desc: use log/slog
          files: ["!**/internal/localapi/**", "!**/bench/upstreamkubelet/**"]
        # The embedded API may also use what makes an API server and its controllers.
        localapi:
          list-mode: lax
          files: ["**/internal/localapi/**"]
          allow:
            - k8s.io/kubernetes/pkg/api/
            - k8s.io/kubernetes/pkg/apis/
            - k8s.io/kubernetes/pkg/auth/nodeidentifier
            - k8s.io/kubernetes/pkg/capabilities
            - k8s.io/kubernetes/pkg/controller
            - k8s.io/kubernetes/pkg/controlplane
            - k8s.io/kubernetes/pkg/features
            - k8s.io/kubernetes/pkg/generated/openapi
            - k8s.io/kubernetes/pkg/kubeapiserver
            - k8s.io/kubernetes/pkg/kubelet/client
            - k8s.io/kubernetes/pkg/printers
            - k8s.io/kubernetes/pkg/registry/
            - k8s.io/kubernetes/pkg/quota/
            - k8s.io/kubernetes/pkg/routes
            - k8s.io/kubernetes/pkg/serviceaccount
            - k8s.io/kubernetes/plugin/pkg/admission/
            - k8s.io/kubernetes/plugin/pkg/auth/
          deny:
            - pkg: k8s.io/kubernetes
              desc: only what ARCHITECTURE.md allows
        library:
          list-mode: lax
          files: ["**/internal/**", "!**/internal/lib/logging/**", "!**/internal/localapi/**"]
          deny:
            - pkg: k8s.io/klog/v2
              desc: take a *slog.Logger; klog is bridged in internal/lib/logging
    errcheck:
      # Closing what was only read loses nothing. What was written is closed
      # with its error joined.
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (io.ReadCloser).Close
        - (net.Conn).Close
        - (*os.File).Close
    exhaustive:
      default-signifies-exhaustive: true
    forbidigo:
      forbid:
        - pattern: ^os\.Exit$
          msg: return an error; only main exits
        - pattern: ^time\.Sleep$
          msg: select on a timer and ctx.Done()
        - pattern: ^context\.(Background|TODO)$
          msg: take a ctx; only main makes one
        - pattern: ^os\.(Root\.)?RemoveAll$
          msg: it deletes through mount points; use filetree.Remove
        - pattern: ^v1\.IsControlledBy$
          msg: it ignores namespaces; use objectref.IsControlledBy
        - pattern: ^mountinfo\.(GetMounts.*|PidMountInfo|Mounted)$
          msg: a container can make it fail; use mounttable, or mountinfo.MountedFast
        - pattern: ^mount\.(\w+\.)?(ParseMountInfo|ListProcMounts|List|SearchMountPoints|GetMountRefs|GetDeviceNameFromMount|IsMountPoint|IsNotMountPoint|CleanupMount.*)$
          msg: a container can forge the mounts that it reads; use mounttable
        - pattern: ^(cgroups\.(GetCgroupMounts|FindCgroupMountpoint.*|GetOwnCgroupPath)|procfs\.(\w+\.)?(GetMounts|GetProcMounts|MountInfo))$
          msg: a container can make it fail; use cgroupfs.V1Mounts or mounttable
        - pattern: ^fmt\.Print
          msg: write to an io.Writer
      analyze-types: true
    govet:
      enable-all: true
      disable: [fieldalignment, shadow]
      settings:
        printf:
          funcs: [github.com/holdfast-dev/holdfast/internal/lib/shellword.Remedyf]
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: error-naming
        - name: error-strings
        - name: exported
        - name: package-comments
        - name: receiver-naming
        - name: unexported-return
        - name: unused-parameter
          arguments: [{allow-regex: "^_"}]
    sloglint:
      no-global: all
      no-mixed-args: true
      static-msg: true
      # One word for one thing, in every line. Kubernetes writes podUID so.
      allowed-keys:
        - address
        - backoff
        - bridge
        - bytes
        - check
        - claim
        - code
        - command
        - commit
        - component
        - conditions
        - container
        - count
        - detail
        - dir
        - duration
        - err
        - exitCode
        - expires
        - failures
        - file
        - flag
        - flags
        - freed
        - from
        - fsGroup
        - grace
        - healthy
        - image
        - images
        - key
        - lastContact
        - name
        - namespace
        - networkErr
        - node
        - object
        - op
        - output
        - owner
        - path
        - pid
        - pod
        - pods
        - podUID
        - preemptor
        - probe
        - problem
        - reason
        - rejected
        - resource
        - revision
        - runtime
        - runtimeErr
        - secret
        - service
        - serviceAccount
        - signal
        - source
        - state
        - to
        - url
        - user
        - verb
        - volume
  exclusions:
    generated: strict
    warn-unused: true
    rules:
      - path: _test\.go
        linters: [forbidigo, noctx, unparam]
      # Programs: theirs is the process, its output and its first context.
      - path: (cmd|bench|hack|runtime|test)/.*main\.go
        linters: [forbidigo]
      # Harnesses and benchmarks remove only the scratch directories that they created.
      - path: ^(bench|test)/
        linters: [forbidigo]
        text: RemoveAll
formatters:
  enable: [gofumpt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/holdfast-dev/holdfast]
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
