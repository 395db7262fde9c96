package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/healing/node/keystore"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
)

// This file finds what would make the first clone fail, before the installation changes anything.

// reportCloneObstacle reports a problem that prevents cloning to or from this node. If the installation needs such a
// clone, it returns the problem as an error. Otherwise it only adds a note, because switchover and failover work
// without clones.
func (p *planner) reportCloneObstacle(problem error) error {
	isNewNode := p.setsUpReplication() && (!p.installed || p.Role != RoleUnchanged)
	willBeProvisioned := p.Provision && (p.Server == nil || p.Server.isNewReplica)
	if isNewNode || willBeProvisioned {
		return problem
	}

	p.Notes = append(p.Notes, "this node cannot be rebuilt: "+problem.Error())
	return nil
}

// checkDirectoryLayout reports a problem if the server's directories are laid out so that a rebuild could not replace
// them with a clone. The problem is an error if the installation needs a clone, and otherwise a note.
func (p *planner) checkDirectoryLayout(context.Context) error {
	s := p.Server
	_, _, dirsErr := s.writableDirs()
	err := cmp.Or(dirsErr, layout.CheckSupported(s.Observation.Datadir, s.Paths), sandbox.CheckIsolation(s.Paths))
	if err != nil {
		return p.reportCloneObstacle(fmt.Errorf("%w. Fix: see \"Directory layouts\" in docs/service.md", err))
	}
	return nil
}

// refuseUnclonableData returns an error if the server is to be the cluster's first primary, and has tables that a clone
// would leave empty, or data that is encrypted with an unsupported key store.
func (p *planner) refuseUnclonableData(ctx context.Context) error {
	if p.Role != RoleFirstPrimary || p.Empty {
		return nil
	}
	contents, err := p.Server.sql.Contents(ctx)
	if err != nil {
		return err
	}

	var problems []error
	if len(contents.UnclonableTables) > 0 {
		problems = append(problems, fmt.Errorf("a clone would leave tables empty, such as %s. Fix: run `ALTER TABLE NAME ENGINE=InnoDB` on %s for each. This lists all that use another engine: "+
			"SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE ENGINE <> 'InnoDB' AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')",
			strings.Join(contents.UnclonableTables, ", "), p.Node))
	}
	if len(contents.Encrypted) > 0 {
		problems = append(problems, p.refuseUnsupportedKeyStore(ctx))
	}
	return errors.Join(problems...)
}

// refuseUnsupportedKeyStore returns an error unless resilver supports the server's key store.
func (p *planner) refuseUnsupportedKeyStore(ctx context.Context) error {
	name, err := p.Server.sql.KeyStore(ctx)
	if err != nil {
		return err
	}
	if reason := keystore.UnsupportedReason(p.Server.Observation.Flavor, name); reason != "" {
		return fmt.Errorf("resilver cannot clone the encrypted data of %s: %s. Fix: set up replication yourself, and run `resilver setup` without --primary", p.Node, reason)
	}
	p.Notes = append(p.Notes, p.Node+" encrypts data at rest, so the other nodes need "+name+" before they can clone it (docs/encryption.md)")
	return nil
}

// DiskUse is what decides whether a clone of one server fits on another. Zero means unknown.
type DiskUse struct {
	DataBytes int64 `json:"data_bytes"`
	FreeBytes int64 `json:"free_bytes"`
}

// DiskUse returns the size of the server's data, and the free space on the datadir's file system. Errors are ignored,
// because the sidecar makes its own check of the free space before it clones.
func (s *Server) DiskUse(ctx context.Context) DiskUse {
	data, _ := s.sql.DataBytes(ctx)
	free, _, _ := datadir.FreeSpace(s.Observation.Datadir)
	return DiskUse{DataBytes: data, FreeBytes: int64(free)}
}
