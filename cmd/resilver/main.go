// Command resilver is the sidecar and its command-line interface. See `resilver --help`. The commands are
// implemented in cmd/internal/cli. It may import any package except resilver-lab's.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"resilver/cmd/internal/cli"
	"resilver/cmd/internal/version"
	"resilver/config/quote"
)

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
		Version:   version.String(),
		Failpoint: failpoint,
		Environ:   os.Environ(),
		Stdout:    os.Stdout,
		Stderr:    os.Stderr,
	}.Main(ctx, os.Args[1:])
}
