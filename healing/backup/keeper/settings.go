package keeper

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"path"
	"slices"
	"strings"

	"resilver/config"
	"resilver/healing/backup"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/state"
)

// SettingsOf returns what a node tells the others about its backup keys. It includes no credential. Values that
// mean the same have the same digest.
func SettingsOf(cfg config.Backup) state.BackupSettings {
	settings := state.BackupSettings{Keep: config.FormatKeep(cfg.Keep)}
	if cfg.Store == "" {
		return settings
	}

	var recipients []string
	for _, recipient := range cfg.Age.Recipients {
		recipients = append(recipients, strings.TrimSpace(recipient))
	}
	slices.Sort(recipients)

	settings.Store = shortDigest(path.Clean(cfg.Store))
	settings.Schedule = shortDigest(strings.Fields(cfg.Schedule)...)
	settings.Recipients = shortDigest(slices.Compact(recipients)...)
	settings.Weekly, settings.Monthly = cfg.KeepWeekly, cfg.KeepMonthly
	settings.Archive = cfg.ArchiveBinlogs
	if _, _, isS3 := cfg.Bucket(); isS3 {
		settings.Endpoint = shortDigest(strings.ToLower(strings.TrimSuffix(cfg.S3.Endpoint, "/")))
	}
	return settings
}

// shortDigest is long enough to reveal a mistake. It is empty without words.
func shortDigest(words ...string) string {
	if len(words) == 0 {
		return ""
	}
	sum := sha256.Sum256([]byte(strings.Join(words, " ")))
	return base64.RawURLEncoding.EncodeToString(sum[:4])
}

// EncryptingPeers returns the other nodes that encrypt their backups.
func (k *Keeper) EncryptingPeers() []string { return k.opts.Gossip.View().EncryptingPeers() }

// CheckPlaintext returns an error, with a fix, if this node would store a plain backup although its cluster encrypts.
// A store that cannot be listed in time passes, because [backup.Repository.Save] repeats the check without a deadline.
func (k *Keeper) CheckPlaintext(ctx context.Context, cfg config.Backup) error {
	ctx, cancel := context.WithTimeout(ctx, storeProbeTimeout)
	defer cancel()

	repo, err := k.session.Reopen(cfg)
	if err != nil {
		return err
	}
	node := k.opts.Node
	if err := repo.CheckPeersAllowPlaintext(node, k.EncryptingPeers()); err != nil {
		return err
	}
	if refusal, ok := errors.AsType[*backup.PlaintextError](repo.CheckStoreAllowsPlaintext(ctx, node, k.opts.Raft.State().ClusterID)); ok {
		return refusal
	}
	return nil
}

// SettingsFindings compares the nodes' backup keys for `resilver doctor`, and checks that this node's fit the store.
func (k *Keeper) SettingsFindings(ctx context.Context) (found doctor.Findings) {
	const id = "backup-settings"
	for _, difference := range admin.BackupDifferencesOf(k.opts.Cluster, k.opts.Origin, k.opts.Gossip.View()) {
		found.Warn(id, difference.Text, difference.Fix)
	}

	cfg := k.opts.Config()
	if refusal, ok := errors.AsType[*backup.PlaintextError](k.CheckPlaintext(ctx, cfg)); ok {
		found.Warn(id, refusal.Problem(), refusal.Fix())
	}
	if len(found) == 0 && cfg.Store != "" {
		found.Pass(id, "no node reports other backup settings")
	}
	return found
}
