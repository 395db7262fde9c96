package preflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
)

// verifyStagingArea tests the file operations that a rebuild will perform in the staging area, where it prepares the
// clone. That includes swapping directories, and writing as mysqld. These two tests are not repeated for a datadir once
// they have passed.
func (c *factCollector) verifyStagingArea(area datadir.StagingArea, paths map[string]string) error {
	if err := area.VerifyMode(); err != nil {
		return err
	}
	live, err := datadir.RefOf(area.Live.Path)
	if err != nil {
		return err
	}

	c.checker.mu.Lock()
	alreadyVerified := c.checker.verifiedDatadir.Same(live)
	c.checker.mu.Unlock()
	if alreadyVerified {
		return nil
	}

	if err := area.VerifyExchange(); err != nil {
		return err
	}
	if err := c.verifyMysqldCanWrite(area, paths); err != nil {
		return err
	}

	c.checker.mu.Lock()
	c.checker.verifiedDatadir = live
	c.checker.mu.Unlock()
	return nil
}

// denialCacheTTL is how long the write test is not repeated after mysqld was denied access to the staging area. Each
// attempt adds a line to the host's audit log.
const denialCacheTTL = time.Minute

// cachedDenial records when mysqld was last denied access to the staging area.
type cachedDenial struct {
	at  time.Time
	err *sandbox.DeniedError
}

// verifyMysqldCanWrite runs the mysqld binary to test that no security policy, such as AppArmor or SELinux, keeps it
// from writing in the staging area.
func (c *factCollector) verifyMysqldCanWrite(area datadir.StagingArea, paths map[string]string) error {
	c.checker.mu.Lock()
	cached := c.checker.writeDenial
	c.checker.mu.Unlock()
	if cached.err != nil && !c.manual && time.Since(cached.at) < denialCacheTTL {
		return cached.err
	}

	if err := area.Prepare(); err != nil {
		return err
	}
	commandLine, err := c.commandLine(area.Live.UID, area.Live.GID)
	if err != nil {
		return err
	}

	err = c.checker.Machine.TryWrite(c.ctx, sandbox.Options{
		CommandLine: commandLine,
		Paths:       paths,
		StagingArea: area.Root,
		BootTimeout: time.Minute,
		Logger:      c.checker.Logger,
	})
	if denied, ok := errors.AsType[*sandbox.DeniedError](err); ok {
		c.checker.mu.Lock()
		c.checker.writeDenial = cachedDenial{at: time.Now(), err: denied}
		c.checker.mu.Unlock()
	}
	return err
}

// checkStaging checks that a clone can be written to the staging area, the directory in which a rebuild prepares it. It
// also checks that the clone can then be swapped with the live datadir.
func (c *factCollector) checkStaging() {
	if !c.isServerKnown() {
		return
	}

	err := c.resolveStagingArea()
	c.facts.Staging = stagingResult(err)
	if err != nil {
		c.facts.SpaceErr = err.Error()
	}
}

// resolveStagingArea finds and tests the staging area, the directory in which a rebuild prepares the clone. On success
// it stores the area and the server's paths in c, for the later checks.
func (c *factCollector) resolveStagingArea() error {
	paths, err := c.readPathVariables()
	if err != nil {
		return err
	}
	if err := layout.CheckSupported(c.facts.Self.Datadir, paths); err != nil {
		return err
	}
	area, err := datadir.StagingAreaFor(c.facts.Self.Datadir, c.checker.StagingDir)
	if err != nil {
		return err
	}

	if err := c.checkPreservedFiles(area, paths); err != nil {
		return err
	}
	externalSpace, err := c.checkLayout(area, paths)
	if err != nil {
		return err
	}
	if err := c.verifyStagingArea(area, paths); err != nil {
		return err
	}

	c.datadirPath = area.Live.Path
	c.externalSpace = externalSpace
	c.area = area
	c.pathVariables = paths
	return nil
}

// checkPreservedFiles returns an error if a file that must be carried over from the live datadir into the clone cannot
// be copied.
func (c *factCollector) checkPreservedFiles(area datadir.StagingArea, paths map[string]string) error {
	commandLine, err := c.commandLine(area.Live.UID, area.Live.GID)
	if err != nil {
		return err
	}
	files, err := PreservedFiles(c.ctx, c.checker.Machine, commandLine, area.Live.Path, paths, c.checker.Preserve)
	if err != nil {
		return err
	}
	return datadir.CheckPreservedFiles(area.Live, files)
}

// stagingResult converts an error from checking the staging area, where a rebuild prepares the clone, into a check
// result. An unsuitable directory layout or path, or a denied write, becomes the result's Problem. Any other error
// makes the result inconclusive.
func stagingResult(err error) policy.CheckResult {
	var layoutErr *datadir.LayoutError
	var pathErr *sandbox.PathError
	var deniedErr *sandbox.DeniedError
	switch {
	case errors.As(err, &layoutErr):
		return policy.CheckResultOf(layoutErr.Reason, nil)
	case errors.As(err, &pathErr):
		return policy.CheckResultOf(pathErr.Error(), nil)
	case errors.As(err, &deniedErr):
		return policy.CheckResultOf(deniedErr.Error(), nil)
	}
	return policy.CheckResultOf("", err)
}

// checkLayout checks that a rebuild can replace the server's files outside the datadir with the clone's. It also checks
// that a temporary mysqld can run without using any of the live server's paths. It returns the disk space that is
// needed outside the datadir.
func (c *factCollector) checkLayout(area datadir.StagingArea, paths map[string]string) ([]layout.SpaceRequirement, error) {
	channel := layout.ChannelOf(c.facts.Self)
	if _, err := layout.ExternalDirs(area, paths, channel); err != nil {
		return nil, err
	}

	tablespaces, err := c.listExternalTablespaces()
	if err != nil {
		return nil, err
	}
	tablespaceDirs, err := swap.AddTablespaceDirs(area, nil, tablespaces, nil)
	if err != nil {
		return nil, err
	}
	c.externalTablespaces = tablespaces

	if err := sandbox.CheckIsolation(paths); err != nil {
		return nil, err
	}

	requirements, err := layout.SpaceRequirements(area, paths, channel)
	if err != nil {
		return nil, err
	}
	for _, dir := range tablespaceDirs {
		requirements, err = layout.AddSpaceRequirement(requirements, area, dir)
		if err != nil {
			return nil, err
		}
	}
	return requirements, nil
}

// readPathVariables returns the server variables that name files and directories.
func (c *factCollector) readPathVariables() (map[string]string, error) {
	if c.isDown() {
		return c.lastSeen.Paths, nil
	}
	return c.checker.Server.PathVariables(c.ctx)
}

// PreservedFiles returns the files of the live datadir that must be copied into a clone, in the form that
// datadir.ApplyOwnership takes. They are the files that the server's options refer to, the keyring's configuration,
// and the patterns in preserve (the configuration key rebuild.preserve).
//
// It fails if the current option files would keep mysqld from starting. Testing the clone with a temporary mysqld would
// not reveal that, because that mysqld does not write to the configured paths.
func PreservedFiles(
	ctx context.Context, machine mysqld.Machine, commandLine sandbox.CommandLine, liveDatadir string,
	paths map[string]string, preserve []string,
) ([]string, error) {
	options, err := machine.OptionFiles(ctx, commandLine)
	if err != nil {
		return nil, err
	}
	options = append(options, commandLine.Args...)

	isOutput := func(variable string) bool { return sandbox.IsOutputPath(paths, variable) }
	if err := layout.CheckConfiguredDirs(liveDatadir, paths, options, isOutput); err != nil {
		return nil, err
	}
	return slices.Concat(preserve, layout.ConfiguredEntries(liveDatadir, paths, options, isOutput), keystore.LocalConfigFiles(liveDatadir)), nil
}

// commandLine returns the local mysqld's current or last known command line, to be run as the given user.
func (c *factCollector) commandLine(uid, gid uint32) (sandbox.CommandLine, error) {
	result := sandbox.CommandLine{UID: uid, GID: gid}
	if c.isDown() {
		result.Prefix, result.Args = c.lastSeen.CommandLine.Prefix, c.lastSeen.CommandLine.Args
		return result, nil
	}

	process, err := c.checker.Find(c.ctx, c.facts.Self)
	if err != nil {
		return result, err
	}
	defer process.Close()

	running, err := process.CommandLine()
	result.Prefix, result.Args = running.Prefix, running.Args
	return result, err
}

// listExternalTablespaces returns the paths of the local server's tablespace files outside the datadir. The query is
// slow with many tables, so the result may come from an earlier query. The caller can demand a new query by setting
// c.listings to ListingsCurrent. If the server is down, the last recorded paths are returned in any case.
func (c *factCollector) listExternalTablespaces() ([]string, error) {
	if c.isDown() {
		return c.lastSeen.KnownExternalTablespaces()
	}

	if c.listings == policy.ListingsRecent {
		paths, err := c.checker.tablespaceListing.recentResult(c.ctx, c.facts.Self.ServerUUID, c.checker.Server.ExternalTablespaces)
		if !errors.Is(err, errStillListing) {
			return paths, err
		}
	}
	if c.listings != policy.ListingsCurrent {
		lastSeen, err := c.checker.LastSeen()
		if err == nil && !lastSeen.ExternalTablespacesAt.IsZero() {
			return lastSeen.KnownExternalTablespaces()
		}
	}
	return c.checker.Server.ExternalTablespaces(c.ctx)
}

// checkDonorTablespaces checks that the external tablespaces of every donor candidate can be stored at the same paths
// on this node.
//
// A candidate's list of tablespaces may be minutes old. If a clone turns out to have a tablespace in an unexpected
// directory, that clone is discarded, and the next attempt knows the directory.
func (c *factCollector) checkDonorTablespaces() {
	if c.datadirPath == "" {
		return // checkStaging has recorded the reason
	}

	for _, donor := range c.facts.Donors {
		if donor.State == nil || len(donor.State.Contents.ExternalTablespaces) == 0 {
			continue
		}

		tablespaces := donor.State.Contents.ExternalTablespaces
		err := c.checkTablespacePaths(tablespaces)
		if layoutErr, ok := errors.AsType[*datadir.LayoutError](err); ok {
			reason := fmt.Sprintf("external tablespaces of %s (%s): %s", donor.Node, model.AbbreviateList(tablespaces), layoutErr.Reason)
			err = &datadir.LayoutError{Reason: reason}
		}
		if err != nil {
			c.facts.Staging = stagingResult(err)
			return
		}
	}
}

// checkTablespacePaths checks that this node can receive a donor's tablespace files that are stored outside the
// datadir. The files must be able to keep their paths, and one of the clone methods must support such files.
func (c *factCollector) checkTablespacePaths(donorTablespaces []string) error {
	if err := layout.CheckTablespaceDirs(c.facts.Self.Flavor, c.pathVariables, donorTablespaces); err != nil {
		return err
	}
	if _, err := swap.AddTablespaceDirs(c.area, nil, c.externalTablespaces, donorTablespaces); err != nil {
		return err
	}

	facts := method.Facts{Flavor: c.facts.Self.Flavor, VersionNumber: c.facts.Self.VersionNumber, HasExternalTablespaces: true}
	var reasons []string
	for _, m := range c.checker.Methods {
		eligible, reason := m.Eligible(c.ctx, facts)
		if eligible {
			return nil
		}
		reasons = append(reasons, reason)
	}
	return &datadir.LayoutError{Reason: strings.Join(reasons, "; ")}
}
