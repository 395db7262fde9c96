package admin

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"resilver/config"
	"resilver/config/quote"
	"resilver/watchdog/state"
)

// BackupDifference is a backup key that does not have the same value on all data nodes.
type BackupDifference struct {
	Key string `json:"key"`
	// Harmful means that the difference endangers backups or their secrecy, so the cluster is not healthy.
	Harmful bool   `json:"harmful"`
	Text    string `json:"text"`
	Fix     string `json:"fix"`
}

// backupSettings holds the settings of some data nodes, by name.
type backupSettings map[string]state.BackupSettings

func (all backupSettings) where(keep func(state.BackupSettings) bool) backupSettings {
	some := maps.Clone(all)
	maps.DeleteFunc(some, func(_ string, s state.BackupSettings) bool { return !keep(s) })
	return some
}

func (all backupSettings) has(holds func(state.BackupSettings) bool) bool {
	return len(all.where(holds)) > 0
}

// backupKey says how one key is compared.
type backupKey struct {
	name, flag string // flag is that of `resilver setup`
	// among are the nodes on which the key has an effect. A node without a store thus has one difference, not five.
	among backupSettings
	value func(state.BackupSettings) string
	// isDigest means that the value tells the operator nothing.
	isDigest bool
	harmful  bool
	effect   string
}

// BackupDifferencesOf compares the backup settings that the data nodes report. It skips a node that reports none, as
// those of 0.6 do.
func BackupDifferencesOf(cluster string, origin config.Origin, view state.View) (differences []BackupDifference) {
	all := backupSettings{}
	for name, node := range view.Nodes {
		if node.Backup != (state.BackupSettings{}) {
			all[name] = node.Backup
		}
	}

	for _, key := range backupKeys(all) {
		groups := key.groups()
		if len(groups) < 2 {
			continue
		}
		differences = append(differences, BackupDifference{
			Key:     key.name,
			Harmful: key.harmful,
			Text:    key.name + " differs (" + strings.Join(groups, "; ") + "): " + key.effect,
			Fix:     key.howToAlign(cluster, origin),
		})
	}
	return differences
}

// howToAlign returns the steps that give all nodes the same value.
func (key backupKey) howToAlign(cluster string, origin config.Origin) string {
	if origin.InContainer {
		return "set the same " + config.VariableName(key.name) + " on every data node, and recreate the containers that you change, one at a time"
	}
	return "set the same " + key.name + " on every data node, and run `resilver install` on those that you change; " +
		"or run `resilver setup --cluster " + quote.Shell(cluster) + " --renew --ssh` with " + key.flag
}

func backupKeys(all backupSettings) []backupKey {
	isS3 := func(s state.BackupSettings) bool { return s.Endpoint != "" }
	storing := all.where(func(s state.BackupSettings) bool { return s.Store != "" })
	scheduled := all.where(func(s state.BackupSettings) bool { return s.Schedule != "" })
	archives := all.has(func(s state.BackupSettings) bool { return s.Archive })

	store := backupKey{
		name: "backup.store", flag: "--backup-store", among: all, isDigest: true,
		value: func(s state.BackupSettings) string { return s.Store },
		// A directory on each node is a valid choice, unless the archive needs a shared store.
		harmful: archives || storing.has(isS3), effect: "a node can restore and expire only the backups in its own store",
	}
	if len(storing) < len(all) {
		store.harmful, store.effect = len(scheduled) > 0, "a node without a store takes no backups, and archives no binary logs"
	}

	schedule := backupKey{
		name: "backup.schedule", flag: "--backup-schedule", among: storing, isDigest: true,
		value:  func(s state.BackupSettings) string { return s.Schedule },
		effect: "backups are taken at the times of all these schedules",
	}
	if len(scheduled) < len(storing) {
		schedule.harmful, schedule.effect = true, "backups stop when no replica with a schedule is left, as after a failover"
	}

	const largestCount = "the largest count decides for a shared store, but only while its node runs"
	return []backupKey{store, {
		name: "backup.s3.endpoint", flag: "--backup-s3-endpoint", among: storing.where(isS3), isDigest: true,
		value:   func(s state.BackupSettings) string { return s.Endpoint },
		harmful: true, effect: "the backups may be spread over several servers",
	}, schedule, {
		name: "backup.keep", flag: "--backup-keep", among: scheduled,
		value:   func(s state.BackupSettings) string { return s.Keep },
		harmful: scheduled.expireEachOther(), effect: "the shortest value decides which backups in a shared store are deleted",
	}, {
		name: "backup.keep_weekly", flag: "--backup-keep-weekly", among: storing,
		value: func(s state.BackupSettings) string { return strconv.Itoa(s.Weekly) }, effect: largestCount,
	}, {
		name: "backup.keep_monthly", flag: "--backup-keep-monthly", among: storing,
		value: func(s state.BackupSettings) string { return strconv.Itoa(s.Monthly) }, effect: largestCount,
	}, {
		name: "backup.age.recipients", flag: "--backup-recipient", among: storing, isDigest: true,
		value:   func(s state.BackupSettings) string { return s.Recipients },
		harmful: true, effect: "the nodes do not all encrypt to the same keys",
	}, {
		name: "backup.archive_binlogs", flag: "--backup-archive", among: storing,
		value:   func(s state.BackupSettings) string { return strconv.FormatBool(s.Archive) },
		harmful: true, effect: "the archive stops while a node without it is the primary",
	}}
}

// expireEachOther reports whether two nodes keep the backups in the same store for different times.
func (all backupSettings) expireEachOther() bool {
	return all.has(func(a state.BackupSettings) bool {
		return all.has(func(b state.BackupSettings) bool { return a.Store == b.Store && a.Keep != b.Keep })
	})
}

// groups returns one phrase for each value of the key, such as "not set on db2, db3".
func (k backupKey) groups() (phrases []string) {
	var values []string
	nodes := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(k.among)) {
		value := k.value(k.among[name])
		if nodes[value] == nil && value != "" {
			values = append(values, value)
		}
		nodes[value] = append(nodes[value], name)
	}

	for i, value := range values {
		label := "another"
		switch {
		case !k.isDigest:
			label = value
		case len(values) == 1:
			label = "set"
		case i == 0:
			label = "one value"
		}
		phrases = append(phrases, label+" on "+strings.Join(nodes[value], ", "))
	}
	if unset := nodes[""]; unset != nil {
		phrases = append(phrases, "not set on "+strings.Join(unset, ", "))
	}
	return phrases
}
