// Command resilver is the sidecar and its command-line interface. See `resilver --help`. The commands are
// implemented in cmd/internal/cli. It may import any package except resilver-lab's.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"resilver/cmd/internal/cli"
	"resilver/config/quote"
)

// version is set by the build.
var version string

func main() { os.Exit(run()) }

// run runs the resilver command given in os.Args, and returns the exit code. SIGINT or SIGTERM cancels the command.
func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process immediately

	failpoint, err := parseFailpoints(os.Getenv("RESILVER_FAILPOINT"))
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "resilver: "+quote.Line(err.Error()))
		return 2
	}

	return cli.Program{
		Version:   buildVersion(),
		Failpoint: failpoint,
		Environ:   os.Environ(),
		Stdout:    os.Stdout,
		Stderr:    os.Stderr,
	}.Main(ctx, os.Args[1:])
}

// buildVersion returns the version that the build has set, or else the one that Go has derived from the commit.
func buildVersion() string {
	if version != "" {
		return version
	}
	info, ok := debug.ReadBuildInfo()
	if ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "0.0.0-dev"
}
