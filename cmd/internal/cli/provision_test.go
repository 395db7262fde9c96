package cli

import (
	"errors"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// TestTransientProvisionErrors checks that provisioning is retried while a new sidecar does not know the other nodes
// yet, but not after a definite refusal.
func TestTransientProvisionErrors(t *testing.T) {
	guard := func(v model.Verdict) model.Guard { return model.Guard{ID: "provision", Verdict: v} }
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"done":                           {nil, false},
		"not started":                    {&admin.UnreachableError{}, true},
		"safety check has no result yet": {admin.Refuse([]model.Guard{guard(model.Fail), guard(model.Unknown)}), true},
		"refused":                        {admin.Refuse([]model.Guard{guard(model.Fail), guard(model.Pass)}), false},
		"usage error":                    {admin.UsageErrorf("no"), false},
		"other error":                    {errors.New("x"), false},
	} {
		if got := isTransientProvisionError(c.err); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
