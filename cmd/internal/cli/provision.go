package cli

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/term"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// A sidecar that was just started has to join the others, which then know a while less
// of the cluster than before: joining is how long that may last, and joinPace how often
// it is asked.
const (
	joining  = 2 * time.Minute
	joinPace = 2 * time.Second
)

// join has the sidecar behind a socket make a replica of this node's empty server, shows
// how far it is, and returns once the server replicates. Where JSON is asked for, standard
// error shows it.
func (a *app) join(ctx context.Context, socket string) error {
	var answer admin.RebuildResponse
	err := retry.Until(ctx, joining, joinPace, func() (last bool, err error) {
		answer, err = provision(ctx, socket)
		return !passing(err), err
	})
	if err != nil && !a.json() {
		return a.refused("provisioning", err)
	}
	if err != nil {
		return err
	}
	daemon, err := admin.Dial(socket)
	if err != nil {
		return err
	}
	out := a.Stdout
	if a.json() {
		out = a.Stderr
	}
	say(out, "cloning from %s, method %s\n", answer.Donor, orDash(answer.Method))
	record, err := followed(ctx, daemon, out, answer)
	if err != nil {
		return err
	}
	return outcomeError(record)
}

func provision(ctx context.Context, socket string) (admin.RebuildResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, planAnswer)
	defer cancel()
	daemon, err := admin.Dial(socket)
	if err != nil {
		return admin.RebuildResponse{}, err
	}
	return daemon.Rebuild(ctx, admin.RebuildRequest{Provision: true})
}

// passing says that a refusal may end by itself once the sidecars know each other: one of
// its guards does not know yet.
func passing(err error) bool {
	if err == nil {
		return false
	}
	no := failureOf(err)
	return no.Code == codeUnreachable || no.Code == admin.CodeRefused &&
		slices.ContainsFunc(no.Guards, func(g model.Guard) bool { return g.Verdict == model.Unknown })
}

// agree asks whether an empty server is to become a replica; nil means that nobody is
// there to be asked.
func agree() func(primary string) (bool, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil
	}
	return func(primary string) (bool, error) {
		say(onTerminal(os.Stderr), "This server is empty. Clone another node's data and make it a replica of %s? [Y/n] ", primary)
		line, err := bufio.NewReader(os.Stdin).ReadString('\n')
		if err != nil {
			return false, fmt.Errorf("read the answer: %w", err)
		}
		return slices.Contains([]string{"", "y", "yes"}, strings.ToLower(strings.TrimSpace(line))), nil
	}
}
