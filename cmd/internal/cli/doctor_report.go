package cli

import (
	"context"
	"errors"
	"maps"
	"slices"

	"resilver/config/size"
)

// printCompatibilityReport prints what may be sent to somebody else.
func (a *app) printCompatibilityReport(ctx context.Context, file string) error {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	answer, err := a.fetchDoctorResult(ctx, file)
	if err != nil {
		return err
	}
	r := answer.Report
	switch {
	case r == nil:
		return errors.New("mysqld does not respond, this is an arbiter, or the sidecar is an older release: run `resilver doctor` for details")
	case a.wantsJSON():
		return a.printJSON(r)
	}
	a.printf("server: %s\nresilver: %s, service manager %s\nsystem: %s\n", r.Server, r.Resilver, r.Manager, r.System)
	for _, name := range slices.Sorted(maps.Keys(r.Settings)) {
		a.printf("%s = %s\n", name, r.Settings[name])
	}
	if r.Copy == nil {
		a.printf("no clone yet: run `resilver drill --follow` on a replica to test one without changing its data\n")
		return nil
	}
	a.printf("%s using %s: %s, %s\n", r.Copy.Trigger, orDash(r.Copy.Method), r.Copy.Outcome, size.Text(r.Copy.Bytes))
	for _, step := range r.Copy.Steps {
		a.printf("  %s: %.1f s\n", step.Name, step.Seconds)
	}
	return nil
}
