package backup

import (
	"context"
	"fmt"
	"runtime"
	"strings"

	"filippo.io/age"

	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/backup/store"
)

// Repository is a store of backups, with the keys to write and read them.
type Repository struct {
	store        store.Store
	memory       *memory
	recipients   []age.Recipient
	identityFile string
	identity     secret.Secret // replaces identityFile unless it is zero
	// allowPlaintext is backup.age.allow_plaintext.
	allowPlaintext bool
	// compressionThreads is backup.compression_threads.
	compressionThreads int
}

// Open returns the repository in backup.store, without accessing the store. The error is [store.ErrNotConfigured] if
// there is none.
func Open(cfg config.Backup) (*Repository, error) {
	s, err := store.Open(cfg)
	if err != nil {
		return nil, err
	}

	recipients, err := cfg.Age.ParseRecipients()
	if err != nil {
		return nil, fmt.Errorf("backup.age.recipients: %w: run `resilver check-config`", err)
	}
	return &Repository{store: s, memory: &memory{}, recipients: recipients, identityFile: cfg.Age.IdentityFile, identity: cfg.Age.Identity,
		allowPlaintext: cfg.Age.AllowPlaintext, compressionThreads: cfg.CompressionThreads}, nil
}

// inDir returns the repository in a directory other than backup.store, for reading.
func inDir(cfg config.Backup, dir string) *Repository {
	return &Repository{store: store.Dir(dir), memory: &memory{}, identityFile: cfg.Age.IdentityFile, identity: cfg.Age.Identity,
		compressionThreads: cfg.CompressionThreads}
}

// String returns the store's path or s3:// URL.
func (r *Repository) String() string { return r.store.String() }

func (r *Repository) location(dir string) string {
	return strings.TrimSuffix(r.String(), "/") + "/" + dir
}

// threads returns how many threads compress or decompress a backup. The sidecar gives itself more than one core only for
// such work, so the number is not known when the repository is opened.
func (r *Repository) threads() int {
	return config.Backup{CompressionThreads: r.compressionThreads}.Threads(runtime.GOMAXPROCS(0))
}

// Encrypts reports whether what the repository stores is encrypted with age.
func (r *Repository) Encrypts() bool { return len(r.recipients) > 0 }

// Probe tries all that backups need from the store, so that an unusable one is found before anything is cloned.
func (r *Repository) Probe(ctx context.Context) (store.ProbeResult, error) { return r.store.Probe(ctx) }
