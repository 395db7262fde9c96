package model

// Secrets is what a node in a container says of the secrets that its keys are made of. Each is
// named by the fingerprint of its authority.
type Secrets struct {
	Valid   []string `json:"valid"` // those that it accepts, the oldest first
	Active  string   `json:"uses"`  // of these, the one that its certificate is made of
	Revoked []string `json:"ended"`
	// Revoking says that an operator is ending all older ones here: who has the one in use is to use it.
	Revoking bool `json:"ends"`
	// Password is the fingerprint of the replication account's, where that is an operator's own.
	Password string `json:"password"` //nolint:gosec // no password
	// Pending is what is still made of an ended one here, in words.
	Pending []string `json:"pending"`
	// AccountDiffers says that its server has not the replication account of the oldest.
	AccountDiffers bool `json:"account_differs"`
}
