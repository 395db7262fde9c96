package cli

import (
	"context"
	"os"
	"slices"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// A sidecar that has just started must first join the others, and for a while they know less about the cluster than
// before. A provisioning request is retried during that time.
const (
	provisionRetryTimeout  = 2 * time.Minute
	provisionRetryInterval = 2 * time.Second
)

// provisionReplica asks the sidecar at socket to turn this node's empty server into a replica. It prints the progress,
// to stderr with -o json, and returns once the server replicates.
func (a *app) provisionReplica(ctx context.Context, socket string) error {
	var started admin.RebuildResponse
	err := retry.Until(ctx, provisionRetryTimeout, provisionRetryInterval, func() (done bool, err error) {
		started, err = requestProvisioning(ctx, socket)
		return !isTransientProvisionError(err), err
	})
	if err != nil {
		if a.wantsJSON() {
			return err
		}
		return a.reportRefusal("provisioning", err)
	}

	client, err := admin.Dial(socket)
	if err != nil {
		return err
	}

	out := a.progressWriter()
	safeFprintf(out, "cloning from %s, method %s\n", started.Donor, orDash(started.Method))
	record, err := followRebuild(ctx, client, out, started)
	if err != nil {
		return err
	}
	return outcomeError(record)
}

// requestProvisioning asks the sidecar at socket to turn this node's empty server into a replica by cloning another
// node. It does not wait for the clone.
func requestProvisioning(ctx context.Context, socket string) (admin.RebuildResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()

	client, err := admin.Dial(socket)
	if err != nil {
		return admin.RebuildResponse{}, err
	}
	return client.Rebuild(ctx, admin.RebuildRequest{Provision: true})
}

// isTransientProvisionError reports whether a failed request to turn an empty server into a replica is worth retrying.
// It is if the sidecar is unreachable, or if a safety check has no result yet. Both are normal until a new sidecar has
// started and joined the others.
func isTransientProvisionError(err error) bool {
	if err == nil {
		return false
	}

	failure := toAdminError(err)
	hasUnknownGuard := slices.ContainsFunc(failure.Guards, func(g model.Guard) bool { return g.Verdict == model.Unknown })
	return failure.Code == codeUnreachable || failure.Code == admin.CodeRefused && hasUnknownGuard
}

// provisionPrompt returns a function that asks whether an empty server should become a replica, or nil if stdin is not
// a terminal.
func provisionPrompt() func(primary string) (bool, error) {
	if !stdinIsTerminal() {
		return nil
	}

	return func(primary string) (bool, error) {
		safeFprintf(sanitizeText(os.Stderr), "This server is empty. Clone another node's data and make it a replica of %s? [Y/n] ", primary)
		return readYesNo(true)
	}
}
