package cli

import (
	"context"
	"errors"
	"maps"
	"slices"

	"resilver/config/size"
)

// report prints what may be sent to somebody else.
func (a *app) report(ctx context.Context, file string) error {
	ctx, cancel := context.WithTimeout(ctx, planAnswer)
	defer cancel()
	answer, err := a.askDoctor(ctx, file)
	if err != nil {
		return err
	}
	r := answer.Report
	switch {
	case r == nil:
		return errors.New("mysqld does not answer, or an older sidecar runs: `resilver doctor` says more")
	case a.json():
		return a.printJSON(r)
	}
	a.printf("server: %s\nresilver: %s, by %s\nsystem: %s\n", r.Server, r.Resilver, r.Manager, r.System)
	for _, name := range slices.Sorted(maps.Keys(r.Settings)) {
		a.printf("%s = %s\n", name, r.Settings[name])
	}
	if r.Copy == nil {
		a.printf("no copy yet: `resilver drill --follow` on a replica makes one, and changes nothing\n")
		return nil
	}
	a.printf("%s by %s: %s, %s\n", r.Copy.Trigger, orDash(r.Copy.Method), r.Copy.Outcome, size.Text(r.Copy.Bytes))
	for _, step := range r.Copy.Steps {
		a.printf("  %s: %.1f s\n", step.Name, step.Seconds)
	}
	return nil
}
