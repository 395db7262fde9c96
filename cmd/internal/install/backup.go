package install

import (
	"context"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"resilver/cmd/internal/bundle"
)

// This file applies the backup settings that `resilver setup` has configured for all data nodes.

const clusterS3SecretPath = bundle.ConfigDir + bundle.S3SecretFile

// adoptBackup sets the backup keys that p.Bundle names, unless this node has already adopted that revision of them.
func (p *planner) adoptBackup(ctx context.Context) error {
	text := p.Bundle.Files[bundle.BackupFile]
	wanted, err := bundle.ParseBackup(text)
	if err != nil || wanted.Revision == 0 {
		return err
	}

	if wanted.S3Secret != "" && !p.exists(clusterS3SecretPath) {
		p.credentialFiles[bundle.S3SecretFile] = wanted.S3Secret + "\n"
	}
	if adopted, _ := os.ReadFile(p.Root + bundle.ConfigDir + bundle.BackupFile); p.installed && string(adopted) == text {
		return nil
	}

	// Each new key becomes the first of its section, so this order puts backup.store on top.
	for _, key := range slices.Sorted(maps.Keys(wanted.Keys)) {
		if err := p.adoptBackupKey(ctx, key, wanted.Keys[key]); err != nil {
			return err
		}
	}

	if wanted.S3Secret != "" {
		p.credentialFiles[bundle.S3SecretFile] = wanted.S3Secret + "\n"
	} else if p.exists(clusterS3SecretPath) && !strings.Contains(p.configText, clusterS3SecretPath) {
		p.addChange("delete "+clusterS3SecretPath, func(context.Context) error { return os.Remove(p.Root + clusterS3SecretPath) })
	}
	return nil
}

// newBackupKeys maps the keys that 0.6 rejects to the flags of setup that set them.
var newBackupKeys = map[string]string{
	"backup.age.allow_plaintext": "--backup-recipient",
	"backup.keep_weekly":         "--backup-keep-weekly",
	"backup.keep_monthly":        "--backup-keep-monthly",
}

// adoptBackupKey sets one key to value, a line of YAML, unless the configuration already means that.
func (p *planner) adoptBackupKey(ctx context.Context, key, value string) error {
	var current, wanted any
	if err := yaml.Unmarshal([]byte(value), &wanted); err != nil {
		return fmt.Errorf("the bundle's value of %s is not valid: %w", key, err)
	}
	if err := getKey(p.configText, key, &current); err != nil {
		return err
	}
	isOff := slices.Contains([]string{`""`, "[]", "false", "0"}, value) // the default of every key that can be turned off
	if reflect.DeepEqual(current, wanted) || current == nil && isOff {
		return nil
	}

	if flag, isNew := newBackupKeys[key]; isNew {
		if err := p.refuseOlderPackage(ctx, flag, "backup settings"); err != nil {
			return err
		}
	}
	return p.setConfigKey(key, value)
}

// CheckBackupStore returns an error if the sidecar's unit would hide the directory that store names.
func CheckBackupStore(store string) error {
	if !hiddenFromSidecar(store) {
		return nil
	}
	return hiddenBackupDirError(store)
}
