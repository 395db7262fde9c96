package preflight

import (
	"fmt"
	"sync"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/series"
)

// collectForRestore runs the checks that decide whether the backup can replace this node's data. The other nodes are
// queried only for their GTIDs and replication accounts.
func (c *factCollector) collectForRestore(b *model.BackupSummary) {
	if !c.facts.Self.Reachable {
		return
	}

	var localChecks sync.WaitGroup
	localChecks.Go(c.checkLocalNode)
	c.queryPeers("")
	localChecks.Wait()

	c.facts.Backup = policy.CheckResultOf(c.whyCannotRestore(b))
	c.facts.Encrypted = policy.CheckResultOf("", nil)
	if b.Encrypted {
		c.facts.Encrypted = c.checkBackupKeys(b)
	}
	c.checkSpaceFor(restoredBytes(b, c.largestPeerBytes()))
}

// restoredBytes estimates the size of the backup's data after its replay. The size of the transactions alone would be far
// too high if they mostly update rows, so the cluster's present size limits it. If the data was larger at the target, the
// replay stops at rebuild.min_free.
func restoredBytes(b *model.BackupSummary, presentBytes int64) int64 {
	if b.Replay == nil {
		return b.Bytes
	}
	return max(b.Bytes, min(b.Bytes+b.Replay.Bytes, presentBytes))
}

// whyCannotRestore returns why this node's mysqld cannot be the primary on the backup's data, or "".
func (c *factCollector) whyCannotRestore(b *model.BackupSummary) (string, error) {
	self := c.facts.Self
	if b.Flavor != self.Flavor || !series.CanOpen(self.Flavor, series.Of(self.Version), series.Of(b.ServerVersion)) {
		return fmt.Sprintf("the backup is of %s %s, but %s runs %s %s", b.Flavor, b.ServerVersion, c.checker.Node, self.Flavor, self.Version), nil
	}
	if !self.LogBin {
		return "binary logging is off on " + c.checker.Node + ", so it cannot be the primary", nil
	}

	names := []string{"innodb_page_size", "lower_case_table_names"}
	own, err := c.checker.Server.Variables(c.ctx, names...)
	if err != nil {
		return "", err
	}
	for _, name := range names {
		if needed, known := b.StartupOptions[name]; known && needed != own[name] {
			return fmt.Sprintf("the backup needs %s=%s, but %s has %s", name, needed, c.checker.Node, own[name]), nil
		}
	}
	return "", nil
}

// checkBackupKeys checks that this node has keys for an encrypted backup. Whether they are the right ones shows on
// MariaDB only in the test-start.
func (c *factCollector) checkBackupKeys(b *model.BackupSummary) policy.CheckResult {
	result := c.checkKeys()
	if result.Problem != "" || result.Err != "" || b.MasterKey == "" {
		return result
	}
	has, err := c.keys.HasKey(b.MasterKey)
	if has || err != nil {
		return policy.CheckResultOf("", err)
	}
	return policy.CheckResultOf(fmt.Sprintf("the keyring %s lacks the key %s; the backup needs the keyring of %s",
		c.keys.File, b.MasterKey, b.Node), nil)
}

// discardLocalData records that nothing on this node needs to be kept or compared, because a restore has replaced its
// data.
func (c *factCollector) discardLocalData() {
	passed := policy.CheckResultOf("", nil)
	c.facts.Unlogged = passed
	c.facts.Rejoin = policy.RejoinFacts{Purged: passed, Crash: passed}
	c.facts.LocalObjects = policy.LocalObjects{Checked: true}
}
