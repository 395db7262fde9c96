package cli

import (
	"context"
	"io"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// clusterNames tells the clusters in a listing apart. One that replaces a lost cluster has its name, but another ID.
type clusterNames struct {
	own    clusterName // its ID is empty if no sidecar answers
	listed []clusterName
}

type clusterName struct{ name, id string }

// ownClusterID returns the ID of this node's cluster, or "" if its sidecar does not say so at once.
func (a *app) ownClusterID(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	client, err := admin.Dial(a.socket)
	if err != nil {
		return ""
	}
	lease, _ := client.Lease(ctx)
	return lease.ClusterID
}

// label returns the name, and the start of the ID if several clusters have that name.
func (c clusterNames) label(name, id string) string {
	const shownDigits = 6
	isShared := slices.ContainsFunc(append(slices.Clip(c.listed), c.own), func(other clusterName) bool {
		return other.name == name && other.id != "" && other.id != id
	})
	if !isShared || id == "" {
		return name
	}
	return name + "/" + id[:min(len(id), shownDigits)]
}

// printPredecessors says how to restore the newest state of each other cluster that has this one's name.
func (c clusterNames) printPredecessors(out io.Writer, backups []listedBackup) {
	var ids []string
	for _, b := range backups {
		if c.own.id != "" && b.Cluster == c.own.name && b.ClusterID != "" && b.ClusterID != c.own.id && !slices.Contains(ids, b.ClusterID) {
			ids = append(ids, b.ClusterID)
		}
	}

	for _, id := range ids {
		best := bestBackupOf(id, backups)
		words := []string{"resilver", "restore", best.ID, "--cluster"}
		if best.Window != nil {
			words = append(words, "--time", "latest")
		}
		safeFprintf(out, "\nThis cluster is %s. %s is another one of that name, such as one that it replaces.\n"+
			"To replace this cluster's data with the newest of %[2]s, run on a replica:\n  %s\n",
			c.label(c.own.name, c.own.id), c.label(c.own.name, id), quote.Shell(words...))
	}
}

// bestBackupOf returns a cluster's newest backup with nothing against it, or else its newest.
func bestBackupOf(id string, all []listedBackup) listedBackup {
	backups := slices.DeleteFunc(slices.Clone(all), func(b listedBackup) bool { return b.ClusterID != id })
	return backups[max(0, slices.IndexFunc(backups, func(b listedBackup) bool { return len(b.Faults) == 0 }))]
}
