package install

import (
	"context"
	"errors"
	"strings"
	"testing"

	"resilver/config"
)

// TestEmptyServerIsProvisionedOnlyOnRequest checks that the operator is asked at most once, and is otherwise told how
// to provision later.
func TestEmptyServerIsProvisionedOnlyOnRequest(t *testing.T) {
	asked := 0
	says := func(yes bool) func(string) (bool, error) {
		return func(primary string) (bool, error) {
			asked++
			if primary != "db1" {
				t.Errorf("asked of %q", primary)
			}
			return yes, nil
		}
	}
	for name, c := range map[string]struct {
		o    Options
		asks int
		note string // empty: it is provisioned
	}{
		"--provision":     {Options{Provision: true, ConfirmProvision: says(false)}, 0, ""},
		"confirmed":       {Options{ConfirmProvision: says(true)}, 1, ""},
		"declined":        {Options{ConfirmProvision: says(false)}, 1, "install --provision"},
		"no prompt":       {Options{}, 0, "install --provision"},
		"without systemd": {Options{Provision: true, NoSystemd: true}, 0, "rebuild --provision"},
	} {
		joined := errors.New("joined")
		c.o.Server, c.o.Join = &Server{isNewReplica: true}, func(context.Context, string) error { return joined }
		p := &planner{Options: c.o, Plan: Plan{Config: &config.Config{}}, peers: PeerInfo{Primary: "db1"}}
		asked = 0
		if err := errors.Join(p.decideProvisioning("db1"), p.planJoin(t.Context())); err != nil {
			t.Fatal(err)
		}
		if asked != c.asks || (len(p.Changes) == 1) != (c.note == "") || !strings.Contains(strings.Join(p.Notes, ""), c.note) {
			t.Errorf("%s: asked %d times, %v, %q", name, asked, p.Changes, p.Notes)
		}
		if c.note != "" {
			continue
		}
		if err := p.Apply(t.Context(), func(string) {}); !errors.Is(err, joined) || !p.Restart || !strings.Contains(p.Changes[0].Description, "replica of db1") {
			t.Errorf("%s: %v, %+v", name, err, p.Changes)
		}
	}
}
