# Few linters, each for a class of mistake that costs something here.
version: "2"
run:
  timeout: 10m
linters:
  default: none
  enable:
    - bodyclose     # an HTTP answer that is never closed
    - depguard      # an import against the direction of the layers
    - errcheck      # an error that nobody looks at
    - errorlint     # == and type assertions on wrapped errors
    - govet
    - ineffassign
    - misspell
    - noctx         # calls that could have a context and have none
    - nolintlint    # a nolint without a reason, or without effect
    - rowserrcheck  # rows whose error is never read
    - staticcheck
    - unused
    - wastedassign
  settings:
    # Imports run cmd -> {healing, gossip} -> watchdog -> config. Tests are exempt.
    # A name is a prefix unless it ends in $.
    depguard:
      rules:
        config:
          list-mode: lax
          files:
            - "${base-path}/config/**"
            - "!$test"
          allow:
            - resilver/config
          deny:
            - pkg: resilver/
              desc: config is the lowest layer
        shared:
          list-mode: lax
          files:
            - "${base-path}/watchdog/{state,series,admin/unixhttp}/*.go"
            - "${base-path}/healing/{asuser,regular,retry,statedir}/*.go"
            - "${base-path}/watchdog/sys/connlimit/*.go"
            - "!$test"
          allow:
            - resilver/config/
            - resilver/watchdog/state
            - resilver/watchdog/series
            - resilver/watchdog/sys/unixhttp
            - resilver/watchdog/sys/asuser
            - resilver/watchdog/sys/safefile
            - resilver/watchdog/sys/retry
            - resilver/watchdog/sys/statedir
            - resilver/watchdog/sys/connlimit
          deny:
            - pkg: resilver/
              desc: all layers import these packages, so they import only each other
        watchdog:
          list-mode: lax
          files:
            - "${base-path}/watchdog/**"
            - "!$test"
          allow:
            - resilver/config
            - resilver/watchdog
            - resilver/watchdog/sys/asuser
            - resilver/watchdog/sys/safefile
            - resilver/watchdog/sys/retry
            - resilver/watchdog/sys/statedir
            - resilver/watchdog/sys/connlimit
          deny:
            - pkg: resilver/
              desc: watchdog declares interfaces, which healing and gossip implement
        gossip:
          list-mode: lax
          files:
            - "${base-path}/gossip/**"
            - "!$test"
          allow:
            - resilver/config
            - resilver/gossip
            - resilver/watchdog$
            - resilver/watchdog/sys/unixhttp
            - resilver/watchdog/state
            - resilver/watchdog/sys/asuser
            - resilver/watchdog/sys/safefile
            - resilver/watchdog/sys/retry
            - resilver/watchdog/sys/statedir
          deny:
            - pkg: resilver/
              desc: gossip knows nothing of SQL or of healing
        healing:
          list-mode: lax
          files:
            - "${base-path}/healing/**"
            - "!$test"
          allow:
            - resilver/config
            - resilver/healing
            - resilver/watchdog
            - resilver/watchdog/sys/connlimit
          deny:
            - pkg: resilver/
              desc: healing reaches other nodes through the interfaces of watchdog
        node:
          list-mode: lax
          files:
            - "${base-path}/healing/{datadir,layout,mysqld,place,private,service}/*.go"
            - "!$test"
          allow:
            - resilver/watchdog/sys/asuser
            - resilver/watchdog/mysql/binlog
            - resilver/healing/node/datadir
            - resilver/watchdog/mysql/gtids
            - resilver/healing/node/swap
            - resilver/healing/node/sandbox
            - resilver/watchdog/sys/safefile
            - resilver/watchdog/sys/retry
            - resilver/healing/node/service
            - resilver/watchdog/sys/statedir
          deny:
            - pkg: resilver/healing
              desc: code for one server and its files does not depend on the procedures that use it
        product:
          list-mode: lax
          files:
            - "$all"
            - "!${base-path}/cmd/resilver-lab/**"
            - "!$test"
          deny:
            - pkg: resilver/cmd/resilver-lab
              desc: the lab is not part of the product
    nolintlint:
      require-explanation: true
      require-specific: true
    staticcheck:
      checks: [all, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -QF1001, -QF1008]
  exclusions:
    generated: strict
    presets: [std-error-handling] # Close, Flush and Remove on the way out
    rules:
      # A process or a listener may well outlive the call that made it.
      - linters: [noctx]
        text: (os/exec\.Command|net\.Listen) must not be called
      # A test ends with its process: its helpers may dial, run and query
      # without ceremony.
      - path: _test\.go
        linters: [noctx, nolintlint]
      - path: _test\.go
        linters: [errcheck]
        text: Error return value of .*(Kill|Wait|Write|WriteString|Copy|SetDeadline|Unlock|Rollback)
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
