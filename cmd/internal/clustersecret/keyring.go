package clustersecret

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"resilver/config/secret"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/statedir"
)

// revokedFile has, in state_dir, the fingerprints of the secrets that were ended: their file may
// have them still.
const revokedFile = "ended-secrets.json"

// Options configure a Keyring.
type Options struct {
	Cluster, Node string
	Arbiter       bool                   // Read returns a credential instead of secrets
	Read          func() (string, error) // the text that has the secrets
	Source        string                 // where that is, for messages: a file or a variable
	Dir           string                 // for the keys
	StateDir      string
}

// Keyring is the secrets that are valid on a node. It keeps the files of their keys in step.
type Keyring struct {
	opts Options

	mu               sync.Mutex
	fileText         string        // as it was read last
	inFile           []keyMaterial // what that has
	readErr          error         // why it has none now
	valid            []keyMaterial // the oldest first
	activeID         string
	revoked          []string
	customPasswordID string // see model.Secrets
	revoking         bool   // see model.Secrets
	placeholderID    string // the fingerprint of what stands in where all secrets of the file are ended
	writtenState     string // what the files are of
	savedRevocations int    // how many of ended are on disk
	saveErr          error
}

// Open reads the secrets, and writes the keys.
func Open(o Options) (*Keyring, error) {
	r, err := loadKeyring(o)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}

	r.update(r.valid[0], r.valid[0].id)
	if r.saveErr != nil {
		return nil, r.saveErr
	}
	return r, nil
}

// loadKeyring determines the valid secrets without writing anything.
func loadKeyring(o Options) (*Keyring, error) {
	r := &Keyring{opts: o}
	r.readFile()
	if r.readErr != nil {
		return nil, r.readErr
	}
	if len(r.inFile) == 0 {
		return nil, fmt.Errorf("%s contains no secret: generate one with `%s` and give it to all nodes", o.Source, GenerateCommand)
	}

	if _, err := statedir.Load(filepath.Join(o.StateDir, revokedFile), &r.revoked); err != nil {
		return nil, fmt.Errorf("read the list of revoked secrets: %w; delete that file, and remove the revoked secrets from %s", err, o.Source)
	}
	r.savedRevocations = len(r.revoked)

	// If all secrets are revoked, a random one isolates the node. A revoked one would connect it to removed nodes.
	oldest := newKeyMaterial(rand.Text() + rand.Text())
	if i := slices.IndexFunc(r.inFile, func(m keyMaterial) bool { return !slices.Contains(r.revoked, m.id) }); i >= 0 {
		oldest = r.inFile[i]
	} else {
		r.placeholderID = oldest.id
	}
	if n := len(oldest.text.Reveal()); n < minSecretLength && !oldest.isIssued() {
		return nil, fmt.Errorf("the cluster's secret has only %d characters: generate one with `%s`", n, GenerateCommand)
	}

	r.valid = r.validFrom(oldest)
	return r, nil
}

// readFile updates r.file. It keeps the previous contents if the file is unusable, as a credential is while it is rewritten.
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

	file, err := r.opts.parseSecretFile(text)
	r.readErr = err
	if err != nil {
		return
	}
	r.fileText, r.inFile = text, file
	if r.opts.Arbiter {
		r.writtenState = "" // a renewed credential has new certificates for the same secrets
	}
}

// validFrom returns oldest and the acceptable secrets that follow it in the file.
func (r *Keyring) validFrom(oldest keyMaterial) []keyMaterial {
	if i := indexByID(r.inFile, oldest.id); i >= 0 {
		oldest = r.inFile[i] // a renewed credential has a newer certificate
	}
	newer := slices.DeleteFunc(r.successorsOf(oldest), func(m keyMaterial) bool { return m.weakness() != "" })
	return slices.Insert(newer, 0, oldest)
}

// successorsOf are the secrets of the file that may follow the oldest valid one. That one stays valid
// where the file has it no more: only an operator's command ends it.
func (r *Keyring) successorsOf(oldest keyMaterial) []keyMaterial {
	var out []keyMaterial
	for _, m := range r.inFile[indexByID(r.inFile, oldest.id)+1:] {
		if m.id != oldest.id && indexByID(out, m.id) < 0 && !slices.Contains(r.revoked, m.id) {
			out = append(out, m)
		}
	}
	return out
}

func indexByID(in []keyMaterial, id string) int {
	return slices.IndexFunc(in, func(m keyMaterial) bool { return m.id == id })
}

// update has these be the oldest and the one in use, and brings the disk in step.
func (r *Keyring) update(oldest keyMaterial, uses string) {
	r.valid = r.validFrom(oldest)
	if r.activeID = uses; indexByID(r.valid, uses) < 0 {
		r.activeID = oldest.id
	}
	var unwritten, unstored error
	if is := fmt.Sprint(r.statusLocked().Valid, r.activeID); is != r.writtenState {
		if unwritten = writeKeyFiles(r.opts, r.valid, r.activeID); unwritten == nil {
			r.writtenState = is
		}
	}
	if r.savedRevocations < len(r.revoked) {
		if unstored = statedir.Store(filepath.Join(r.opts.StateDir, revokedFile), r.revoked); unstored == nil {
			r.savedRevocations = len(r.revoked)
		}
	}
	if r.saveErr = errors.Join(unwritten, unstored); r.saveErr != nil {
		r.saveErr = fmt.Errorf("write the node's keys: %w", r.saveErr)
	}
}

// Reload takes in what the file has now, and says what this node has then.
func (r *Keyring) Reload() model.Secrets {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.readFile()
	r.update(r.valid[0], r.activeID)
	return r.statusLocked()
}

// Status is what this node has.
func (r *Keyring) Status() model.Secrets {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.statusLocked()
}

func (r *Keyring) statusLocked() model.Secrets {
	out := model.Secrets{Active: r.activeID, Revoked: slices.Clone(r.revoked), Revoking: r.revoking, Password: r.customPasswordID}
	for _, m := range r.valid {
		out.Valid = append(out.Valid, m.id)
	}
	if r.saveErr != nil {
		out.Pending = []string{r.saveErr.Error()}
	}
	return out
}

// SyncWithPeers goes as far as the others have gone, and says whether that has changed anything.
func (r *Keyring) SyncWithPeers(others Peers) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	was, own := r.writtenState, r.statusLocked()
	ended := others.countRevoked(own.Valid)
	r.revoked = append(r.revoked, own.Valid[:ended]...)
	oldest := max(ended, others.majorityOldestIndex(own.Valid, indexByID(r.inFile, own.Valid[0]) < 0))
	own.Valid = own.Valid[oldest:]
	r.update(r.valid[oldest], others.chooseActive(own))
	return r.writtenState != was
}

// Announce has this node use a valid secret, and all that have it follow, until the function that
// it returns is called.
func (r *Keyring) Announce(id string) (over func()) {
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

// RevokeBefore ends all secrets that are older than this one, for good.
func (r *Keyring) RevokeBefore(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := indexByID(r.valid, id)
	if i < 0 {
		return fmt.Errorf("%s no longer contains the new secret", r.opts.Source)
	}
	r.revoked = append(r.revoked, r.statusLocked().Valid[:i]...)
	r.update(r.valid[i], id)
	return r.saveErr
}

// Passwords returns those of the sidecar's own account and of the replication account. It is for data nodes only.
func (r *Keyring) Passwords() (own, replication secret.Secret) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.valid[0].sidecarPassword(), r.valid[0].replicationPassword()
}

// QuorumAgrees reports whether a quorum has the same oldest secret and the same custom replication password as this node.
//
// An arbiter has no password. It completes the quorum while a data node is down, but not while data nodes disagree
// about the password: it would side with both.
func (r *Keyring) QuorumAgrees(others Peers) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	id := r.valid[0].id
	disputed := slices.ContainsFunc(others, r.hasOtherPassword)
	agrees := func(p Peer) bool {
		if p.Arbiter && disputed {
			return false
		}
		return p.ValidSecrets() != nil && p.ValidSecrets()[0] == id && !r.hasOtherPassword(p)
	}
	return id != r.placeholderID && others.isMajority(true, agrees)
}

// hasOtherPassword reports whether this node and p are data nodes with different custom replication passwords.
func (r *Keyring) hasOtherPassword(p Peer) bool {
	return !r.opts.Arbiter && !p.Arbiter && p.Reported != nil && p.Reported.Password != r.customPasswordID
}

// SetCustomPassword tells of a password for the replication account that is not made of the secret.
func (r *Keyring) SetCustomPassword(password secret.Secret) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.customPasswordID = newKeyMaterial(r.opts.Cluster + password.Reveal()).id
}

// WeakReason says why the oldest valid secret looks thought up; empty where it does not.
func (r *Keyring) WeakReason() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.valid[0].weakness()
}

// Source is where the secrets are read.
func (r *Keyring) Source() string { return r.opts.Source }

// File is where one of the keys' files is.
func (r *Keyring) File(name string) string { return filepath.Join(r.opts.Dir, name) }

// A gossip key that the group agrees on takes the place of the one that is made of the secret, and
// is known to all who had that secret then. So it bears a seal, as a comment in its key file.
const sealPrefix = "# "

// Seal marks the text of a key file as created while no older secret than this node's was valid. An arbiter cannot
// seal, so the data nodes soon replace a key that it has created.
func (r *Keyring) Seal(key string) string {
	if r.opts.Arbiter {
		return key
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	return key + r.valid[0].seal(key)
}

// Sealed says that Seal has made a text, by a secret that is valid.
func (r *Keyring) Sealed(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	key, _, _ := strings.Cut(text, sealPrefix)
	return slices.ContainsFunc(r.valid, func(m keyMaterial) bool { return text == key+m.seal(key) })
}

func (m keyMaterial) seal(key string) string {
	return sealPrefix + hex.EncodeToString(m.derive("seal of " + key)[:16]) + "\n"
}
