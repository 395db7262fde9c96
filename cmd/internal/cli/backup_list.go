package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/config/size"
	"resilver/healing/backup"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

const backupListHelp = `List the backups in backup.store and backup.dirs, newest first. It reads
the configuration file and the store, and needs no sidecar. With --from it needs
no configuration file either.

SIZE is the space that a restore needs. ENCRYPTED is "age" if a restore needs an
identity, and "tables" if a server needs a keyring to read the data. A backup
that is HELD does not expire. One whose KIND says "incomplete" lacks the rows of
some non-InnoDB tables. FAULTS are what is known against a backup: "drift" of
its donor, "damaged", "test-failed", in "cold-storage", or an "other-series"
that this host's mysqld cannot upgrade. KEPT says until when a backup stays as
the weekly or monthly one. CLUSTER has the start of the cluster's ID if several
have the same name.

With backup.archive_binlogs, each timeline's restorable window follows: the
period to which "resilver restore --time" can restore.`

func (a *app) backupListCommand() *cobra.Command {
	var source backupSource
	var asJSON bool
	c := &cobra.Command{
		Use:   "list",
		Args:  cobra.NoArgs,
		Short: "List the backups",
		Long:  backupListHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			if asJSON {
				a.output = "json"
			}
			cfg, err := a.loadBackupConfig(c, &source, false)
			if err != nil {
				return err
			}
			return a.printBackups(c.Context(), cfg)
		},
	}
	source.addFlags(c)
	c.Flags().BoolVar(&asJSON, "json", false, "same as -o json")
	return c
}

// listedBackup is the JSON of a backup in `backup list`.
type listedBackup struct {
	ID              string      `json:"id"`
	Location        string      `json:"location"`
	Taken           state.Stamp `json:"taken"`
	AgeSeconds      int64       `json:"age_seconds"`
	Bytes           int64       `json:"bytes"`
	StoredBytes     int64       `json:"stored_bytes"`
	Cluster         string      `json:"cluster"`
	ClusterID       string      `json:"cluster_id"`
	Node            string      `json:"node"`
	Flavor          string      `json:"flavor"`
	ServerVersion   string      `json:"server_version"`
	Executed        string      `json:"gtid_executed"`
	Scheduled       bool        `json:"scheduled"`
	AgeEncrypted    bool        `json:"age_encrypted"`
	TablesEncrypted bool        `json:"tables_encrypted"`
	Held            bool        `json:"held"`
	// Kept says until when backup.keep_weekly and backup.keep_monthly keep the backup, the later time first.
	Kept []backup.PeriodicHold `json:"kept,omitempty"`
	// Incomplete lists the tables whose rows the backup lacks.
	Incomplete *model.EngineTables `json:"incomplete,omitempty"`
	// Faults are what is known against the backup.
	Faults model.BackupFaults `json:"faults,omitempty"`
	// Window is the period to which this backup and the binary log archive can restore, if there is one.
	Window *listedWindow `json:"restorable_window,omitempty"`
}

func listedBackupOf(b backup.Judged) listedBackup {
	listed := listedBackup{
		ID: b.ID, Location: b.Location(), Taken: b.Taken, AgeSeconds: int64(time.Since(b.Taken.Time).Seconds()),
		Bytes: b.Bytes, StoredBytes: b.Bytes, Cluster: b.Cluster, ClusterID: b.ClusterID, Node: b.Node,
		Flavor: b.Flavor, ServerVersion: b.ServerVersion, Executed: b.Executed,
		Scheduled: b.Scheduled, TablesEncrypted: b.Encryption != nil, Incomplete: b.Incomplete, Faults: b.Faults,
	}
	if b.Archive != nil {
		listed.StoredBytes, listed.AgeEncrypted = b.Archive.Bytes, b.Archive.Encrypted
	}
	return listed
}

// printBackups prints the backups. If a place is unreadable, it prints those of the others and returns the error.
func (a *app) printBackups(ctx context.Context, cfg *config.Config) error {
	backups, err := listBackups(ctx, cfg.Backup)
	if err != nil && len(backups) == 0 {
		return err
	}

	catalog, catalogErr := readCatalog(ctx, cfg.Backup)
	err = errors.Join(err, catalogErr)
	for _, problem := range catalog.Unreadable {
		safeFprintf(a.Stderr, "WARNING: not listed: %v\n", problem)
	}
	clusters := clusterNames{own: clusterName{cfg.Cluster.Name, a.ownClusterID(ctx)}}
	restorable := backup.Judge(backup.Catalog{Backups: backups, Chains: catalog.Chains}, localEvidence(cfg, backups))
	windows := timelineWindows(restorable.Windows)

	list := []listedBackup{}
	for _, b := range restorable.Backups {
		listed := listedBackupOf(b)
		holds, holdsErr := b.Holds(ctx, time.Now())
		listed.Held, listed.Kept, err = holds.Held, holds.Periodic, errors.Join(err, holdsErr)
		listed.Window = windows.of(b.Backup)
		list = append(list, listed)
		clusters.listed = append(clusters.listed, clusterName{b.Cluster, b.ClusterID})
	}
	for _, w := range windows {
		clusters.listed = append(clusters.listed, clusterName{w.Timeline.Cluster, w.Timeline.ClusterID})
	}

	switch {
	case a.wantsJSON():
		return errors.Join(err, a.printJSON(list))
	case len(list) == 0:
		a.printf("There is no backup in %s.\n", backupPlaces(cfg.Backup))
		windows.print(a.Stdout, clusters)
		return err
	}
	rows := [][]string{{"ID", "TAKEN", "AGE", "SIZE", "CLUSTER", "NODE", "SERVER", "KIND", "ENCRYPTED", "HELD", "FAULTS", "KEPT"}}
	for _, listed := range list {
		rows = append(rows, listed.row(clusters))
	}
	printTable(a.Stdout, rows)
	windows.print(a.Stdout, clusters)
	for _, listed := range list {
		if len(listed.Faults) > 0 {
			a.printf("WARNING: backup %s: %s.\n", listed.ID, listed.Faults)
		}
	}
	clusters.printPredecessors(a.Stdout, list)
	return err
}

// localEvidence returns what this host knows against the configured cluster's backups without its sidecar: the release
// series of its own server.
func localEvidence(cfg *config.Config, backups []*backup.Backup) (evidence model.BackupEvidence) {
	i := slices.IndexFunc(backups, func(b *backup.Backup) bool { return b.Cluster == cfg.Cluster.Name })
	if i < 0 || cfg.StateDir == "" {
		return evidence
	}
	last, _ := mysqld.LoadLastSeen(cfg.StateDir) // only root may read it
	if own := series.Of(last.Observation.Version); own != 0 {
		evidence = model.BackupEvidence{ClusterID: backups[i].ClusterID, Series: []int{own}}
	}
	return evidence
}

func (b *listedBackup) row(clusters clusterNames) []string {
	kind, held := "manual", "no"
	if b.Scheduled {
		kind = "scheduled"
	}
	if b.Incomplete != nil {
		kind += ",incomplete"
	}
	if b.Held {
		held = "yes"
	}

	encrypted := "no"
	switch {
	case b.AgeEncrypted && b.TablesEncrypted:
		encrypted = "age,tables"
	case b.AgeEncrypted:
		encrypted = "age"
	case b.TablesEncrypted:
		encrypted = "tables"
	}

	var faults []string
	for _, f := range b.Faults {
		faults = append(faults, string(f.Kind))
	}
	var kept []string
	for _, hold := range b.Kept {
		kept = append(kept, hold.Period+" until "+hold.Until.UTC().Format(time.DateOnly))
	}
	return []string{b.ID, takenText(b.Taken), takenAgoText(b.Taken), size.Text(b.Bytes), clusters.label(b.Cluster, b.ClusterID), b.Node,
		serverVersionText(b.Flavor, b.ServerVersion), kind, encrypted, held, orDash(strings.Join(faults, ",")), orDash(strings.Join(kept, ", "))}
}

func takenText(taken state.Stamp) string { return taken.UTC().Format("2006-01-02 15:04:05 UTC") }

// takenAgoText formats a backup's age, such as 2h05m or 3d04h.
func takenAgoText(taken state.Stamp) string {
	age := time.Since(taken.Time)
	if hours := int(age.Hours()); hours >= 48 {
		return fmt.Sprintf("%dd%02dh", hours/24, hours%24)
	}
	return secondsText(age.Seconds())
}

// serverVersionText returns a text such as "MariaDB 10.11.18".
func serverVersionText(flavor, version string) string {
	number, _, _ := strings.Cut(version, "-")
	return series.Engine(flavor) + " " + number
}
