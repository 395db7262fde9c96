//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/healing/clone/donor"
	"resilver/healing/clone/method"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// This file stands in for CLONE and mariadb-backup. On both engines the data goes through the donor's tunnel, so the
// rebuild lease is checked as usual. The test-start and the swap are the product's.

// cloneTime leaves room for faults during a clone.
const cloneTime = 5 * time.Second

func init() {
	type report = func(done, total int64)
	type stageClone = func(*method.Clone, context.Context, method.Job, report) (method.Copy, error)
	machine.Intercept("resilver/healing/clone/method.Clone.Stage", func(stageClone) stageClone {
		return func(_ *method.Clone, ctx context.Context, job method.Job, _ report) (method.Copy, error) {
			_, err := clone(ctx, job)
			return method.Copy{SelfContained: true}, err
		}
	})
	type stageBackup = func(*method.Physical, context.Context, method.Job, report) (method.Copy, error)
	machine.Intercept("resilver/healing/clone/method.Physical.Stage", func(stageBackup) stageBackup {
		return func(_ *method.Physical, ctx context.Context, job method.Job, _ report) (method.Copy, error) {
			gtids, err := clone(ctx, job)
			return method.Copy{ReportedGTIDs: gtids, SelfContained: true}, err
		}
	})
	type prepareClone = func(*method.Clone, context.Context, method.Job) error
	machine.Intercept("resilver/healing/clone/method.Clone.Prepare", func(prepareClone) prepareClone {
		return func(*method.Clone, context.Context, method.Job) error { return nil }
	})
	type prepareBackup = func(*method.Physical, context.Context, method.Job) error
	machine.Intercept("resilver/healing/clone/method.Physical.Prepare", func(prepareBackup) prepareBackup {
		return func(*method.Physical, context.Context, method.Job) error { return nil }
	})
	type eligible = func(*method.Physical, context.Context, method.Facts) (bool, string)
	machine.Intercept("resilver/healing/clone/method.Physical.Eligible", func(eligible) eligible {
		return func(tool *method.Physical, _ context.Context, facts method.Facts) (bool, string) {
			if tool.Name() == "mariabackup" && facts.Flavor == "mariadb" {
				return true, ""
			}
			return false, "it is not installed"
		}
	})

	type dialAs = func(context.Context, string, string) (net.Conn, error)
	machine.Intercept("resilver/healing/clone/donor.DialAs", func(dialAs) dialAs {
		return func(ctx context.Context, _, socket string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", socket)
		}
	})
	type prerequisites = func(*donor.Mysqld, context.Context, state.Observation) []string
	machine.Intercept("resilver/healing/clone/donor.Mysqld.MissingPrerequisites", func(prerequisites) prerequisites {
		return func(*donor.Mysqld, context.Context, state.Observation) []string { return nil }
	})
	machine.Intercept("resilver/healing/node/sandbox.CheckLandlock", func(func() error) func() error {
		return func() error { return nil }
	})
}

func clone(ctx context.Context, job method.Job) (gtids string, err error) {
	conn, err := job.Tunnel(ctx)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	if gtids, err = mysqlsim.Clone(conn, job.CloneDir); err != nil {
		return "", err
	}
	select {
	case <-ctx.Done():
		return "", context.Cause(ctx)
	case <-time.After(cloneTime):
		return gtids, nil
	}
}

// runTemporaryMysqld is mysqld as the sidecar runs it: to ask about options, or on a clone.
func (n *Node) runTemporaryMysqld(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	options := sandbox.ParseOptions(args[1:])
	switch {
	case slices.Contains(args, "--print-defaults"):
		fmt.Fprintf(stdout, "%s would have been started with the following arguments:\n--%s\n", args[0], strings.Join(n.options()[1:], " --"))
		return 0
	case slices.Contains(args, "--validate-config"), slices.Contains(args, "--help"):
		return 0
	}

	if log := options["log_error"]; log != "" {
		_ = os.WriteFile(log, nil, 0o600) // the sidecar reports that it is missing
	}
	if err := lockDatadir(options["datadir"]); err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	time.Sleep(n.c.between(100*time.Millisecond, time.Second))
	server, err := mysqlsim.Start(n.c.Engine, args[1:], mysqlsim.Hooks{Unknown: n.hooks().Unknown})
	if err != nil {
		n.c.trace.add(n.Name, "a temporary mysqld cannot start: %v", err)
		return 1
	}
	return serve(ctx, server)
}
