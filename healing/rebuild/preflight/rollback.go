package preflight

import (
	"cmp"
	"errors"
	"fmt"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// rollbackError explains why a quarantined datadir cannot be restored.
type rollbackError struct{ reason string }

func (e *rollbackError) Error() string { return e.reason }

// checkRollback records whether the node can return to the old datadir that its last rebuild moved aside (quarantined).
// It also compares that datadir's GTID set with the primary's.
func (c *factCollector) checkRollback() {
	result := &c.facts.Quarantined
	switch {
	case !c.facts.Self.Reachable || c.facts.Primary == nil:
		result.Usable.Err = cmp.Or(c.facts.PrimaryErr, c.facts.Self.Err, "the primary was not queried")
		return
	case c.datadirPath == "": // checkStaging has recorded the reason
		result.Usable = c.facts.Staging
		return
	}

	old, _, err := PlanRollback(c.area, c.pathVariables, c.facts.Self, c.externalTablespaces)
	if err == nil {
		err = cmp.Or(c.checkOldDatadirStartsReadOnly(old), c.checkOldDatadirKeys(old))
	}
	result.Usable = rollbackResult(err)
	if err != nil {
		return
	}

	result.ID = old.ID
	result.Since = state.StampOf(old.Since)
	c.checkNextServerIDOn(old.Ref, true)

	primary := c.facts.Primary.Observation
	result.Purged = policy.CheckResultOf(primary.PurgedBeyond(old.ServerState.Executed))
	result.Behind, err = gtidset.Subtract(primary.Executed, old.ServerState.Executed)
	if err == nil {
		result.Errant, err = state.ErrantGTIDs(old.ServerState.Executed, c.facts.Self.ServerID, primary)
	}
	result.Behind = gtids.Abbreviate(result.Behind)
	result.Errant = gtids.Abbreviate(result.Errant)
	if err != nil {
		result.Usable = policy.CheckResultOf("", err)
	}
}

// rollbackResult converts an error from planning a return to the old datadir (a rollback) into a check result. An error
// that rules the rollback out becomes the result's Problem. Any other error makes the result inconclusive.
func rollbackResult(err error) policy.CheckResult {
	if refusal, ok := errors.AsType[*rollbackError](err); ok {
		return policy.CheckResultOf(refusal.reason, nil)
	}
	if layoutErr, ok := errors.AsType[*datadir.LayoutError](err); ok {
		return policy.CheckResultOf(layoutErr.Reason, nil)
	}
	return policy.CheckResultOf("", err)
}

// PlanRollback returns the old datadir that the last rebuild moved aside (quarantined), and a plan for swapping it back
// in. It changes nothing. It ignores the datadirs of earlier rebuilds, because they may be pruned. If the old datadir
// cannot be used, the error is a *rollbackError or a *datadir.LayoutError.
func PlanRollback(
	area datadir.StagingArea, paths map[string]string, self state.Observation, externalTablespaces []string,
) (datadir.Quarantined, swap.Swap, error) {
	refuse := func(format string, args ...any) (datadir.Quarantined, swap.Swap, error) {
		return datadir.Quarantined{}, swap.Swap{}, &rollbackError{fmt.Sprintf(format, args...)}
	}

	quarantined, err := area.ListQuarantined()
	if err != nil {
		return datadir.Quarantined{}, swap.Swap{}, err
	}
	if len(quarantined) == 0 {
		return refuse("no old datadir found in %s", area.Path(datadir.NameOld))
	}

	old := quarantined[0]
	source := self.Source()
	switch {
	case old.ServerState == nil:
		return refuse("old datadir %s has no recorded server state: mysqld was down, or an older resilver release moved it aside", old.ID)
	case old.ServerState.Version != self.Version:
		return refuse("old datadir %s is from server version %s, but mysqld is now %s", old.ID, old.ServerState.Version, self.Version)
	case source == nil:
		return refuse("the node has %d replication sources, expected one", len(self.Sources))
	case old.ServerState.Source == "":
		return refuse("old datadir %s is from an empty server with no replication source", old.ID)
	case old.ServerState.Source != source.Address():
		return refuse("old datadir %s would replicate from its former source %s, but the source is now %s",
			old.ID, old.ServerState.Source, source.Address())
	}

	externalDirs, err := layout.ExternalDirs(area, paths, layout.ChannelOf(self))
	if err != nil {
		return old, swap.Swap{}, err
	}
	plan, err := swap.ForRollback(area, old, externalDirs, externalTablespaces)
	if err != nil {
		return old, plan, err
	}
	return old, plan, layout.CheckTablespaceDirs(self.Flavor, paths, plan.Tablespaces)
}

// checkOldDatadirStartsReadOnly checks that mysqld would start read-only on an old datadir that a rebuild has moved
// aside. A clone can be modified to start read-only, but an old datadir cannot.
func (c *factCollector) checkOldDatadirStartsReadOnly(old datadir.Quarantined) error {
	variable, err := datadir.FindPersistedWritable(old.Ref)
	if err != nil {
		return err
	}
	if variable != "" {
		return &rollbackError{fmt.Sprintf("the mysqld-auto.cnf in old datadir %s would start mysqld with %s=OFF", old.ID, variable)}
	}

	commandLine, err := c.commandLine(c.area.Live.UID, c.area.Live.GID)
	if err != nil {
		return err
	}
	options, err := c.checker.Machine.OptionFiles(c.ctx, commandLine)
	if err != nil {
		return err
	}
	if !sandbox.SetsReadOnly(append(options, commandLine.Args...)) && !c.serviceStartsReadOnly() {
		return &rollbackError{"no option file sets super_read_only=ON (MariaDB: read_only=ON), so mysqld would start writable on the old datadir"}
	}
	return nil
}
