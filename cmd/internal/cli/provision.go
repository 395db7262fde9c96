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
// of the cluster than before: joining is how long that may last, and provisionRetryInterval how often
// it is asked.
const (
	provisionRetryTimeout  = 2 * time.Minute
	provisionRetryInterval = 2 * time.Second
)

// provisionReplica has the sidecar behind a socket make a replica of this node's empty server, shows
// how far it is, and returns once the server replicates. Where JSON is asked for, standard
// error shows it.
func (a *app) provisionReplica(ctx context.Context, socket string) error {
	var answer admin.RebuildResponse
	err := retry.Until(ctx, provisionRetryTimeout, provisionRetryInterval, func() (last bool, err error) {
		answer, err = requestProvisioning(ctx, socket)
		return !isTransientProvisionError(err), err
	})
	if err != nil && !a.wantsJSON() {
		return a.reportRefusal("provisioning", err)
	}
	if err != nil {
		return err
	}
	daemon, err := admin.Dial(socket)
	if err != nil {
		return err
	}
	out := a.Stdout
	if a.wantsJSON() {
		out = a.Stderr
	}
	safeFprintf(out, "cloning from %s, method %s\n", answer.Donor, orDash(answer.Method))
	record, err := followRebuild(ctx, daemon, out, answer)
	if err != nil {
		return err
	}
	return outcomeError(record)
}

func requestProvisioning(ctx context.Context, socket string) (admin.RebuildResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	daemon, err := admin.Dial(socket)
	if err != nil {
		return admin.RebuildResponse{}, err
	}
	return daemon.Rebuild(ctx, admin.RebuildRequest{Provision: true})
}

// isTransientProvisionError says that a refusal may end by itself once the sidecars know each other: one of
// its guards does not know yet.
func isTransientProvisionError(err error) bool {
	if err == nil {
		return false
	}
	no := toAdminError(err)
	return no.Code == codeUnreachable || no.Code == admin.CodeRefused &&
		slices.ContainsFunc(no.Guards, func(g model.Guard) bool { return g.Verdict == model.Unknown })
}

// provisionPrompt asks whether an empty server is to become a replica; nil means that nobody is
// there to be asked.
func provisionPrompt() func(primary string) (bool, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil
	}
	return func(primary string) (bool, error) {
		safeFprintf(sanitizeText(os.Stderr), "This server is empty. Clone another node's data and make it a replica of %s? [Y/n] ", primary)
		line, err := bufio.NewReader(os.Stdin).ReadString('\n')
		if err != nil {
			return false, fmt.Errorf("read the answer: %w", err)
		}
		return slices.Contains([]string{"", "y", "yes"}, strings.ToLower(strings.TrimSpace(line))), nil
	}
}
