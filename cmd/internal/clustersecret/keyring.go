package clustersecret

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/statedir"
)

// Options configure a Keyring.
type Options struct {
	Cluster  string
	Node     string
	Arbiter  bool                   // Read returns a credential instead of secrets
	Read     func() (string, error) // returns the text of the secret file
	Source   string                 // the name of that file or environment variable, for messages
	Dir      string                 // the directory for the derived key files
	StateDir string
}

// Keyring holds the cluster secrets that a node accepts, and keeps the key files derived from them up to date. A secret
// is identified by the fingerprint of its CA, called its ID.
type Keyring struct {
	opts Options
	// revoked lists the IDs of the revoked secrets. The secret file may still contain those secrets, so their
	// revocation must survive a restart.
	revoked *statedir.File[[]string]

	mu       sync.Mutex
	fileText string        // the last usable text of the secret file
	inFile   []keyMaterial // the secrets in fileText
	readErr  error         // why the secret file is unusable now

	valid    []keyMaterial // the secrets that this node accepts, oldest first
	activeID string        // the valid secret whose CA has signed this node's certificate
	revoking bool          // see model.Secrets.Revoking
	// customPasswordID is the fingerprint of the operator's own replication password, or empty.
	customPasswordID string
	// placeholderID identifies the random secret that is used if all secrets in the file are revoked.
	placeholderID string

	writtenState string // the valid and active IDs for which the key files were last written
	saveErr      error  // why the files on disk are out of date
}

// Open reads the cluster secrets from the secret file, and returns a keyring that uses the oldest valid one. It derives
// this node's certificates, gossip key and replication password from the secrets, and writes them to files in opts.Dir.
// On an arbiter, the certificates and the gossip key come from its credential.
func Open(opts Options) (*Keyring, error) {
	r, err := loadKeyring(opts)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(opts.Dir, 0o700); err != nil {
		return nil, err
	}

	oldest := r.valid[0]
	r.update(oldest, oldest.id)
	if r.saveErr != nil {
		return nil, r.saveErr
	}
	return r, nil
}

// loadKeyring reads the secret file and the list of revoked secrets, and returns a keyring with the secrets that are
// still valid. It writes no files. If all secrets are revoked, the keyring gets a random placeholder secret.
func loadKeyring(opts Options) (*Keyring, error) {
	r := &Keyring{opts: opts}
	r.readFile()
	if r.readErr != nil {
		return nil, r.readErr
	}
	if len(r.inFile) == 0 {
		return nil, fmt.Errorf("%s contains no secret: generate one with `%s` and give it to all nodes",
			opts.Source, GenerateCommand)
	}

	// The keyring exists before the sidecar's Dir does. It waits for its own writes, and reports their errors.
	files := &statedir.Dir{Path: opts.StateDir, Logger: slog.New(slog.DiscardHandler)}
	r.revoked = statedir.Open[[]string](files, statedir.RevokedSecretsFile)
	if err := r.revoked.Err(); err != nil {
		return nil, fmt.Errorf("read the list of revoked secrets: %w; delete that file, and remove the revoked secrets from %s",
			err, opts.Source)
	}

	var oldest keyMaterial
	isUsable := func(m keyMaterial) bool { return !r.isRevoked(m.id) }
	if i := slices.IndexFunc(r.inFile, isUsable); i >= 0 {
		oldest = r.inFile[i]
	} else {
		// All secrets are revoked. Use a random secret, which isolates this node. With a revoked secret, the node would
		// trust the removed nodes that still have it.
		oldest = newKeyMaterial(rand.Text() + rand.Text())
		r.placeholderID = oldest.id
	}

	length := len(oldest.text.Reveal())
	if length < minSecretLength && !oldest.isIssued() {
		return nil, fmt.Errorf("the cluster's secret has only %d characters: generate one with `%s`",
			length, GenerateCommand)
	}

	r.valid = r.validFrom(oldest)
	return r, nil
}

// readFile reads the secret file, and stores its secrets in r.inFile. If the file cannot be read or parsed, it sets
// r.readErr and keeps the previous secrets. That happens, for example, while an arbiter's credential is being
// rewritten.
func (r *Keyring) readFile() {
	text, err := r.opts.Read()
	if err != nil {
		r.readErr = err
		return
	}
	if text == r.fileText && len(r.inFile) > 0 {
		r.readErr = nil
		return
	}

	secrets, err := r.opts.parseSecretFile(text)
	r.readErr = err
	if err != nil {
		return
	}

	r.fileText = text
	r.inFile = secrets
	if r.opts.Arbiter {
		r.writtenState = "" // rewrite the key files: a renewed credential has new certificates for the same secrets
	}
}

// validFrom returns the secrets that this node accepts, beginning with oldestSecret. The others are those that follow
// it in the secret file and are neither weak nor revoked. oldestSecret is included even if the file no longer contains
// it, because only an operator's command revokes a secret.
func (r *Keyring) validFrom(oldestSecret keyMaterial) []keyMaterial {
	if i := indexByID(r.inFile, oldestSecret.id); i >= 0 {
		oldestSecret = r.inFile[i] // a renewed credential has a newer certificate
	}
	newer := slices.DeleteFunc(r.successorsOf(oldestSecret), func(m keyMaterial) bool { return m.weakness() != "" })
	return slices.Insert(newer, 0, oldestSecret)
}

// successorsOf returns the secrets that follow oldestSecret in the secret file, without duplicates and revoked secrets.
// If the file no longer contains oldestSecret, all secrets in the file count as following it.
func (r *Keyring) successorsOf(oldestSecret keyMaterial) []keyMaterial {
	var successors []keyMaterial
	start := indexByID(r.inFile, oldestSecret.id) + 1
	for _, m := range r.inFile[start:] {
		isDuplicate := m.id == oldestSecret.id || indexByID(successors, m.id) >= 0
		if !isDuplicate && !r.isRevoked(m.id) {
			successors = append(successors, m)
		}
	}
	return successors
}

func (r *Keyring) isRevoked(id string) bool { return slices.Contains(r.revoked.Get(), id) }

// indexByID returns the index of the secret with this ID, or -1.
func indexByID(secrets []keyMaterial, id string) int {
	return slices.IndexFunc(secrets, func(m keyMaterial) bool { return m.id == id })
}

// update recomputes the list of valid secrets, so that it begins with oldestSecret. It makes activeID the active
// secret, whose CA signs this node's certificate. If activeID is not valid, oldestSecret becomes the active one. It
// then writes the key files and the list of revoked secrets if they have changed. A write error is stored in r.saveErr,
// and the next call retries.
func (r *Keyring) update(oldestSecret keyMaterial, activeID string) {
	r.valid = r.validFrom(oldestSecret)
	r.activeID = activeID
	if indexByID(r.valid, activeID) < 0 {
		r.activeID = oldestSecret.id
	}

	keysErr := r.saveKeysIfChanged()
	revokedErr := r.revoked.Flush(statedir.NoTimeout)
	r.saveErr = nil
	if err := errors.Join(keysErr, revokedErr); err != nil {
		r.saveErr = fmt.Errorf("write the node's keys: %w", err)
	}
}

// saveKeysIfChanged rewrites the key files if the valid or active secrets have changed since they were last written.
func (r *Keyring) saveKeysIfChanged() error {
	current := fmt.Sprint(r.statusLocked().Valid, r.activeID)
	if current == r.writtenState {
		return nil
	}

	if err := writeKeyFiles(r.opts, r.valid, r.activeID); err != nil {
		return err
	}
	r.writtenState = current
	return nil
}

// Reload reads the secret file again, updates the key files, and returns the resulting status.
func (r *Keyring) Reload() model.Secrets {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.readFile()
	r.update(r.valid[0], r.activeID)
	return r.statusLocked()
}

// Status returns the IDs of this node's valid, active and revoked secrets, without reading the secret file.
func (r *Keyring) Status() model.Secrets {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.statusLocked()
}

// statusLocked is [Keyring.Status] for a caller that holds r.mu.
func (r *Keyring) statusLocked() model.Secrets {
	status := model.Secrets{
		Active:   r.activeID,
		Revoked:  r.revoked.Get(),
		Revoking: r.revoking,
		Password: r.customPasswordID,
	}
	for _, m := range r.valid {
		status.Valid = append(status.Valid, m.id)
	}
	if r.saveErr != nil {
		status.Pending = []string{r.saveErr.Error()}
	}
	return status
}

// SyncWithPeers catches up with the other nodes while the cluster secret is being replaced. It permanently revokes the
// secrets that they have revoked. It also stops accepting secrets that are older than the majority's oldest one, but
// does not record those as revoked. It then chooses the secret whose CA signs this node's certificate. It reports
// whether the key files have changed.
func (r *Keyring) SyncWithPeers(peers Peers) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	writtenBefore := r.writtenState
	own := r.statusLocked()

	revokedCount := peers.countRevoked(own.Valid)
	r.revoked.Set(slices.Concat(own.Revoked, own.Valid[:revokedCount]))

	fileLacksOldest := indexByID(r.inFile, own.Valid[0]) < 0
	oldestIndex := max(revokedCount, peers.majorityOldestIndex(own.Valid, fileLacksOldest))
	own.Valid = own.Valid[oldestIndex:]

	r.update(r.valid[oldestIndex], peers.chooseActive(own))
	return r.writtenState != writtenBefore
}

// AnnounceRevocation switches this node's certificate to the valid secret with this ID, and sets Revoking in the status
// that the other nodes read. Every node that has that secret then switches to it too. Nothing is revoked until
// [Keyring.RevokeBefore]. The returned function clears Revoking.
func (r *Keyring) AnnounceRevocation(id string) (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.revoking = true
	r.update(r.valid[0], id)

	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.revoking = false
	}
}

// RevokeBefore permanently revokes all secrets that are older than the one with this ID, and switches this node's
// certificate to that secret. It returns an error if that secret is not valid, or if the result cannot be saved.
func (r *Keyring) RevokeBefore(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	i := indexByID(r.valid, id)
	if i < 0 {
		return fmt.Errorf("%s no longer contains the new secret", r.opts.Source)
	}
	own := r.statusLocked()
	r.revoked.Set(slices.Concat(own.Revoked, own.Valid[:i]))
	r.update(r.valid[i], id)
	return r.saveErr
}

// Passwords returns the passwords of the sidecar's own account and of the replication account, derived from the oldest
// valid secret. It is for data nodes only.
func (r *Keyring) Passwords() (sidecar, replication secret.Secret) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.valid[0].sidecarPassword(), r.valid[0].replicationPassword()
}

// QuorumAgrees reports whether a quorum has the same oldest valid secret as this node. If an operator has set a
// replication password of their own, the quorum must also have the same password.
//
// An arbiter has no password. It counts towards the quorum, for example while a data node is down. It does not count
// while data nodes disagree about the password, because it would then give each side a quorum.
func (r *Keyring) QuorumAgrees(peers Peers) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	oldestID := r.valid[0].id
	passwordIsDisputed := slices.ContainsFunc(peers, r.hasOtherPassword)
	agrees := func(p Peer) bool {
		if p.Arbiter && passwordIsDisputed {
			return false
		}
		return p.ValidSecrets() != nil && p.ValidSecrets()[0] == oldestID && !r.hasOtherPassword(p)
	}
	// The placeholder is a random secret that this node uses if all of its real secrets are revoked.
	return oldestID != r.placeholderID && peers.isMajority(true, agrees)
}

// hasOtherPassword reports whether this node and p are data nodes on which an operator has set different replication
// passwords, or has set one on only one of them.
func (r *Keyring) hasOtherPassword(p Peer) bool {
	return !r.opts.Arbiter && !p.Arbiter && p.Reported != nil && p.Reported.Password != r.customPasswordID
}

// SetCustomPassword records that the operator has set a replication password, instead of the one derived from the
// secret. Only its fingerprint is kept, for comparison with the other nodes.
func (r *Keyring) SetCustomPassword(password secret.Secret) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.customPasswordID = newKeyMaterial(r.opts.Cluster + password.Reveal()).id
}

// WeakReason returns why the oldest valid secret could be guessed, or "" if it looks random.
func (r *Keyring) WeakReason() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.valid[0].weakness()
}

// Source returns the name of the file or environment variable that holds the secrets.
func (r *Keyring) Source() string { return r.opts.Source }

// KeyFilePath returns the path of the named key file.
func (r *Keyring) KeyFilePath(name string) string { return filepath.Join(r.opts.Dir, name) }

// sealPrefix begins the seal of a gossip key, which is a comment line in the text of the key file.
//
// A gossip key that the cluster agrees on replaces the one derived from the secret, and everyone who had the secret at
// that time knows it. The seal is a MAC that shows which secret that was.
const sealPrefix = "# "

// Seal appends a MAC to key, the text of a gossip key file. It computes the MAC with this node's oldest valid cluster
// secret. The MAC thus shows that this node no longer accepted any older secret when it created the key. An arbiter
// lacks the secret, so it returns key unchanged. The data nodes soon replace such an unsealed key.
func (r *Keyring) Seal(key string) string {
	if r.opts.Arbiter {
		return key
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return key + r.valid[0].seal(key)
}

// IsSealed reports whether text is a gossip key that [Keyring.Seal] has sealed with a secret that is still valid.
func (r *Keyring) IsSealed(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	key, _, _ := strings.Cut(text, sealPrefix)
	return slices.ContainsFunc(r.valid, func(m keyMaterial) bool { return text == key+m.seal(key) })
}

// seal computes a MAC of a gossip key with this cluster secret. It returns the MAC as a comment line, to be appended to
// the key's text.
func (m keyMaterial) seal(key string) string {
	return sealPrefix + hex.EncodeToString(m.derive("seal of " + key)[:16]) + "\n"
}
