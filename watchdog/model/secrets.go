package model

// Secrets is a container node's report on the cluster secrets that its keys are derived from. Each secret is
// identified by the fingerprint of its CA.
type Secrets struct {
	Valid   []string `json:"valid"` // the secrets that the node accepts, oldest first
	Active  string   `json:"uses"`  // the valid secret that its certificate is derived from
	Revoked []string `json:"ended"`
	// Revoking means that an operator is revoking all older secrets on this node. Every node that has the active
	// secret should switch to it.
	Revoking bool `json:"ends"`
	// Password is the fingerprint of the replication password, if the operator has set one.
	Password string `json:"password"` //nolint:gosec // only a fingerprint
	// Pending describes what on this node is still derived from a revoked secret.
	Pending []string `json:"pending"`
	// AccountDiffers means that the node's mysqld lacks the replication account derived from the oldest secret.
	AccountDiffers bool `json:"account_differs"`
}
