package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"filippo.io/age"

	"resilver/config"
	"resilver/healing/backup/store"
)

// Repository is a store of backups, with the keys to write and read them.
type Repository struct {
	store        store.Store
	recipients   []age.Recipient
	identityFile string
}

// Open returns the repository in backup.store, without accessing the store. The error is [store.ErrNotConfigured] if
// there is none.
func Open(cfg config.Backup) (*Repository, error) {
	s, err := store.Open(cfg)
	if err != nil {
		return nil, err
	}

	r := &Repository{store: s, identityFile: cfg.Age.IdentityFile}
	if len(cfg.Age.Recipients) > 0 {
		if r.recipients, err = age.ParseRecipients(strings.NewReader(strings.Join(cfg.Age.Recipients, "\n"))); err != nil {
			return nil, errors.New("backup.age.recipients has an invalid key: run `resilver check-config`") // err may quote a private key
		}
	}
	return r, nil
}

// inDir returns the repository in a directory other than backup.store, for reading.
func inDir(cfg config.Backup, dir string) *Repository {
	return &Repository{store: store.Dir(dir), identityFile: cfg.Age.IdentityFile}
}

// String returns the store's path or s3:// URL.
func (r *Repository) String() string { return r.store.String() }

// CheckWritable writes and deletes a small object, so that an unusable store is found before anything is cloned.
func (r *Repository) CheckWritable(ctx context.Context) error {
	const text = "resilver checks that it can write here. This file can be deleted.\n"
	name := "probe-" + rand.Text()
	err := r.store.Create(ctx, name, strings.NewReader(text), int64(len(text)))
	if err == nil {
		err = r.store.Delete(ctx, name)
	}
	if err != nil {
		return fmt.Errorf("the backup store is not writable: %w", err)
	}
	return nil
}
