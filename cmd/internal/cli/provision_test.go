package cli

import (
	"errors"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// TestTransientProvisionErrors: a sidecar that has just started does not know the others yet, which is no
// refusal; one by what is known is.
func TestTransientProvisionErrors(t *testing.T) {
	guard := func(v model.Verdict) model.Guard { return model.Guard{ID: "provision", Verdict: v} }
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"done":               {nil, false},
		"not started":        {&admin.UnreachableError{}, true},
		"not known yet":      {admin.Refuse([]model.Guard{guard(model.Fail), guard(model.Unknown)}), true},
		"refused":            {admin.Refuse([]model.Guard{guard(model.Fail), guard(model.Pass)}), false},
		"a mistake":          {admin.Usage("no"), false},
		"something else yet": {errors.New("x"), false},
	} {
		if got := isTransientProvisionError(c.err); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
