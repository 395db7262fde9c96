package bundle

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v4"
)

const (
	// BackupFile holds a [Backup] in the CA directory, in a data node's bundle and on that node. install writes files
	// in the order of their names, so this one records a revision only after [ConfigFile] has its keys.
	BackupFile = "setup-backup.yaml"

	// S3SecretFile holds [Backup.S3Secret] on a node. The name differs from the one that the manual suggests, so that
	// install never overwrites or deletes an operator's file.
	S3SecretFile = "cluster-s3.secret"
)

// Backup holds the backup settings that setup gives to all data nodes. The zero value means that it was never given any.
type Backup struct {
	// Revision increases with each setup command that has a backup flag. A node adopts each revision once, so that a
	// mere renewal of certificates does not undo an operator's later edits, such as new age recipients.
	Revision int `yaml:"revision"`
	// Keys maps configuration keys such as backup.store to one line of YAML. Keys that it lacks are left to the operator.
	Keys     map[string]string `yaml:"keys"`
	S3Secret string            `yaml:"s3_secret_access_key,omitempty"`
}

// ParseBackup decodes the text of a [BackupFile]. It returns the zero value for an empty text.
func ParseBackup(text string) (Backup, error) {
	var b Backup
	// The parser's error is omitted, because it may quote the secret key.
	if text != "" && (yaml.Unmarshal([]byte(text), &b) != nil || b.Revision < 1 || len(b.Keys) == 0) {
		return Backup{}, fmt.Errorf("%s is damaged. Fix: delete it, and run `resilver setup --renew` with all --backup flags", BackupFile)
	}
	return b, nil
}

// LoadBackup returns the backup settings that are saved in a CA directory, which need not exist.
func LoadBackup(dir string) (Backup, error) {
	text, err := os.ReadFile(filepath.Join(dir, BackupFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Backup{}, fmt.Errorf("read the cluster's backup settings: %w", err)
	}
	b, err := ParseBackup(string(text))
	if err != nil {
		return b, fmt.Errorf("%s: %w", dir, err)
	}
	return b, nil
}

// SetBackup puts the backup settings into the bundles created from now on. [Cluster.Commit] saves them.
func (c *Cluster) SetBackup(b Backup) { c.newBackup = b }

// saveBackup writes the settings from [Cluster.SetBackup], if any, to the cluster's directory.
func (c *Cluster) saveBackup() error {
	if c.newBackup.Revision == 0 {
		return nil
	}
	text, err := yaml.Marshal(c.newBackup)
	if err != nil {
		return fmt.Errorf("save the backup settings: %w", err)
	}
	return c.writeSecret(BackupFile, string(text))
}

// addBackup adds the cluster's backup settings, if any, to a data node's bundle. An arbiter gets no access to the store.
func (c *Cluster) addBackup(b *Bundle) (err error) {
	settings := c.newBackup
	if settings.Revision == 0 {
		settings, err = LoadBackup(c.Dir)
	}
	if err != nil || settings.Revision == 0 || b.IsArbiter() {
		return err
	}

	text, err := yaml.Marshal(settings)
	b.Format = max(b.Format, formatBackup)
	b.Files[BackupFile] = string(text)
	return err
}
