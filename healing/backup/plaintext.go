package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// PlaintextError means that a node without age recipients must not write to the store, because its cluster encrypts.
type PlaintextError struct {
	Node     string
	Evidence string // that the cluster encrypts, as a clause
}

// Problem says what is refused and why.
func (e *PlaintextError) Problem() string {
	return fmt.Sprintf("backup.age.recipients is not set on %s, but %s, so %[1]s refuses to store data in plain text", e.Node, e.Evidence)
}

// Fix says how to let the node write again, with or without encryption.
func (e *PlaintextError) Fix() string {
	return "set backup.age.recipients on " + e.Node + " to the cluster's public keys, and run `systemctl reload resilver`. " +
		"To turn encryption off on purpose, set `backup.age.allow_plaintext: true` and no recipients on every data node"
}

func (e *PlaintextError) Error() string { return e.Problem() + ". Fix: " + e.Fix() }

// mayLeak reports whether the repository would write plain text that no operator has asked for.
func (r *Repository) mayLeak() bool { return !r.Encrypts() && !r.allowPlaintext }

// CheckPeersAllowPlaintext returns a [PlaintextError] if node would write plain text although other nodes, which
// encrypting names, have recipients. This protects a store that holds nothing encrypted yet.
func (r *Repository) CheckPeersAllowPlaintext(node string, encrypting []string) error {
	if !r.mayLeak() || len(encrypting) == 0 {
		return nil
	}
	return &PlaintextError{Node: node, Evidence: "it is set on " + strings.Join(encrypting, ", ")}
}

// CheckStoreAllowsPlaintext returns a [PlaintextError] if node would write plain text although the store has encrypted
// data of its cluster. Any such data counts, not only the newest, so that one plain backup does not permit the next.
func (r *Repository) CheckStoreAllowsPlaintext(ctx context.Context, node, clusterID string) error {
	if !r.mayLeak() {
		return nil
	}
	dirs, err := r.listDirs(ctx, "")
	if err != nil {
		return err
	}
	return r.checkPlaintextIn(ctx, dirs, node, clusterID)
}

// checkPlaintextIn is like [Repository.CheckStoreAllowsPlaintext], for directories that have already been listed. It
// reads nothing from a store without encrypted backups.
func (r *Repository) checkPlaintextIn(ctx context.Context, dirs map[string]contents, node, clusterID string) error {
	if !r.mayLeak() {
		return nil
	}

	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if isTimelineOf(dir, clusterID) && dirs[dir].hasEncryptedSegment() {
			return &PlaintextError{Node: node, Evidence: r.String() + " has encrypted binary logs of this cluster"}
		}
		if !dirs[dir].has(encryptedName) || !dirs[dir].has(manifestName) {
			continue
		}

		var owner struct {
			ClusterID string `json:"cluster_id"`
		}
		switch err := r.readJSON(ctx, dir+"/"+manifestName, maxManifestBytes, &owner); {
		case errors.Is(err, errUnparsable), errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case owner.ClusterID == clusterID:
			return &PlaintextError{Node: node, Evidence: r.String() + " has encrypted backups of this cluster"}
		}
	}
	return nil
}

func isTimelineOf(dir, clusterID string) bool {
	number, found := strings.CutPrefix(dir, timelinePrefix+clusterID+"-")
	return found && strings.Trim(number, "0123456789") == ""
}

func (c contents) hasEncryptedSegment() bool {
	for name := range c {
		if strings.HasSuffix(name, segmentSuffix+".age") {
			return true
		}
	}
	return false
}
