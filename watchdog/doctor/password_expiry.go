package doctor

import (
	"fmt"
	"time"
)

// ExpiringAccount is an account that resilver depends on, and whose password has a limited lifetime.
type ExpiringAccount struct {
	Name        string // user@host
	Replication bool   // otherwise it is the sidecar's account
	At          time.Time
	Fix         string // the statement that turns expiry off
}

// CheckPasswordExpiry adds a warning for each entry in accounts. These are the database accounts on node whose
// passwords have an expiry date. It warns even if that date is far in the future.
func (f *Findings) CheckPasswordExpiry(node string, accounts []ExpiringAccount) {
	for _, a := range accounts {
		effect := "the sidecar cannot log in, so it can neither heal nor promote " + node
		if a.Replication {
			effect = "replicas cannot connect to " + node
		}

		text := fmt.Sprintf("the password of %s on %s is valid only until %s; after that, %s", a.Name, node, a.At.Format(time.DateOnly), effect)
		f.Warn("password-expiry", text, "run as the database root user on the primary (the change replicates): "+a.Fix+";")
	}
}
