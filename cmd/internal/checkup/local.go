// Package checkup gathers what `resilver doctor` needs to know about the local server and its host. It decides which
// queries are worth making, and watchdog/doctor judges the answers. It changes nothing, and contacts no other node.
package checkup

import (
	"cmp"
	"context"
	"log/slog"

	"resilver/config"
	"resilver/healing/clone/donor"
	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/watchdog/doctor"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// Local inspects this node's server for one run of `resilver doctor`.
type Local struct {
	Config    *config.Config // with which the sidecar started
	Effective *config.Config // for the keys that can change while it runs
	Server    *mysql.Server
	Instance  *mysqld.Instance
	Service   service.Service
	Donor     *donor.Mysqld
	Contents  *donor.ContentsCache
	// DebianConfig is the path of debian.cnf. If it is empty, the host has no maintenance login.
	DebianConfig string
	Version      string // resilver's
	Logger       *slog.Logger
}

// Variables reads the server variables that `resilver doctor` checks.
func (c Local) Variables(ctx context.Context) (map[string]string, error) {
	variables, err := c.Server.Variables(ctx, doctor.SettingNames()...)
	if err != nil {
		return variables, err
	}
	role, err := c.Server.InitRplRole(ctx)
	if role != "" {
		variables[doctor.InitRplRole] = role
	}
	return variables, err
}

// AddServerFacts collects input for the checks of `resilver doctor`, and stores it in facts: the privileges that the
// sidecar lacks, the server's variables, and what keeps the server from being a donor.
func (c Local) AddServerFacts(ctx context.Context, facts *doctor.Facts) {
	var err error
	verifiesChecksums := c.Effective.Verify.Checksum != config.ChecksumOff
	facts.Grants, err = c.Server.MissingGrants(ctx, verifiesChecksums, false)
	if err != nil {
		facts.GrantsErr = err.Error()
	} else if len(facts.Grants) == 0 {
		// The basic privileges are granted, so check those that row repairs and scans need in addition.
		if c.Effective.RepairEnabled() {
			facts.RepairGrants, _ = c.Server.MissingGrants(ctx, verifiesChecksums, true)
		}
		if c.Effective.Scan.Every > 0 {
			facts.ChecksumGrants, _ = c.Server.MissingGrants(ctx, true, false)
		}
	}

	facts.Settings, err = c.Variables(ctx)
	if err != nil {
		c.Logger.Debug("cannot read the server variables", "error", err)
	}

	if facts.Server.Reachable && facts.Server.Flavor == "mysql" {
		copies, _ := c.Server.SchemaCopies(ctx) // facts.Grants has the privileges that this lacks
		facts.ScannedCopies = copies.Scanned
	}
	if facts.Server.Reachable && c.Config.Node.Donor {
		facts.MissingForDonor = c.Donor.MissingPrerequisites(ctx, facts.Server)
		facts.CloneObstacles = c.Contents.FindObstacles(ctx)
	}
}

// AddUnitFacts adds the problems of mysqld's systemd unit to facts, if systemd manages mysqld.
func (c Local) AddUnitFacts(ctx context.Context, facts *doctor.Facts) {
	unit, ok := c.Service.(*service.Systemd)
	if !ok {
		return
	}
	for _, problem := range service.UnitProblems(unit.Check(ctx)) {
		facts.UnitProblems = append(facts.UnitProblems, doctor.Problem(problem))
	}

	sockets, err := unit.RestartLoopSockets(ctx)
	if err != nil {
		c.Logger.Debug("cannot determine whether mysqld is socket-activated", "error", err)
	}
	facts.Sockets = sockets
}

// AddRestartFacts adds to facts how the running mysqld would behave after a restart: whether it would start
// read-only, which settings it would lose, and whether resilver would make it writable again. primary may be nil.
func (c Local) AddRestartFacts(ctx context.Context, facts *doctor.Facts, primary *state.PrimaryRecord) {
	var err error
	facts.ReadOnlySources, err = c.Instance.ReadOnlyAtStart(ctx, facts.Server)
	if err != nil {
		c.Logger.Debug("cannot determine whether mysqld will start read-only", "error", err)
	}
	facts.LostSettings, _ = c.Instance.LostSettings(ctx, facts.Server) // fails for the same reasons as ReadOnlyAtStart

	facts.StartsWritable = err == nil && len(facts.ReadOnlySources) == 0
	facts.AutoSetWritable = c.Effective.Policy.OpenPrimary == config.OpenPrimaryAuto ||
		primary.PromotedByResilver() ||
		primary.CurrentLease() != nil
}

// AddEncryptionFacts adds to facts what the server encrypts, and whether a rebuild could use its keys.
func (c Local) AddEncryptionFacts(ctx context.Context, facts *doctor.Facts) {
	found := &facts.Encryption
	found.Encrypted = c.Contents.AwaitLatest(ctx).Encrypted

	var err error
	switch {
	case len(found.Encrypted) > 0:
		var keys keystore.Keys
		keys, found.Problem, err = c.Instance.FindKeys(ctx, facts.Server)
		found.KeyFile = keys.File
	case facts.EncryptsBinlogs():
		found.Problem, err = c.Instance.WhyRestartLosesKeys(ctx, facts.Server, false)
	default:
		return
	}
	if err != nil {
		found.Problem = "its keys could not be checked: " + err.Error()
	}

	// Other checks report the errors of these two.
	if facts.EncryptsBinlogs() {
		found.DumpGrants, _ = c.Server.MissingBinlogDumpGrants(ctx)
	}
	area, _ := datadir.StagingAreaFor(facts.Server.Datadir, c.Effective.Rebuild.StagingDir)
	found.StagingArea = cmp.Or(area.Root, "its staging area")
}

// AddKeylessTables adds the server's tables without a key to facts. It reads the definition of every table, which is
// too slow for checks that are repeated.
func (c Local) AddKeylessTables(ctx context.Context, facts *doctor.Facts) {
	if !facts.Server.Reachable {
		return
	}

	var err error
	facts.Keyless, err = c.Server.KeylessTables(ctx)
	if err != nil {
		c.Logger.Warn("cannot list the tables without a primary key", "error", err)
	}
}
