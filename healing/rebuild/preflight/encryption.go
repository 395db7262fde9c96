package preflight

import (
	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/watchdog/policy"
)

// checkKeys checks that this node has keys with which it can receive and read an encrypted clone. Whether they are the
// right ones shows on MariaDB only in the test-start.
func (c *factCollector) checkKeys() policy.CheckResult {
	if !c.isServerKnown() {
		return policy.CheckResult{Err: c.facts.Self.Err}
	}

	keys, problem, err := c.checker.FindKeys(c.ctx, c.facts.Self)
	if problem != "" || err != nil {
		return policy.CheckResultOf(problem, err)
	}
	c.keys = keys

	if NeedsMasterKey(c.facts.Self.Flavor, keys) && c.isDown() {
		return policy.CheckResultOf("the keyring "+keys.File+" has no InnoDB master key, and only a running mysqld can create one", nil)
	}
	if c.isDown() {
		return policy.CheckResultOf("", nil)
	}
	return policy.CheckResultOf(c.checker.Server.WhyCannotReadTables(c.ctx))
}

// NeedsMasterKey reports whether the server must create its first master key before it can receive an encrypted clone.
func NeedsMasterKey(flavor string, keys keystore.Keys) bool {
	return flavor == "mysql" && keys.MasterKey.IsZero()
}

// checkOldDatadirKeys checks that the keys which checkKeys has found still decrypt an old datadir.
func (c *factCollector) checkOldDatadirKeys(old datadir.Quarantined) error {
	if err := c.keys.CheckDecrypts(old.Ref.Path); err != nil {
		return &rollbackError{err.Error()}
	}
	return nil
}
