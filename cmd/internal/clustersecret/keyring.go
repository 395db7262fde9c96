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

// endedFile has, in state_dir, the fingerprints of the secrets that were ended: their file may
// have them still.
const endedFile = "ended-secrets.json"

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
	o Options

	mu       sync.Mutex
	text     string     // as it was read last
	file     []material // what that has
	unread   error      // why it has none now
	valid    []material // the oldest first
	uses     string
	ended    []string
	password string // see model.Secrets
	ends     bool   // see model.Secrets
	outcast  string // the fingerprint of what stands in where all secrets of the file are ended
	written  string // what the files are of
	stored   int    // how many of ended are on disk
	unsaved  error
}

// Open reads the secrets, and writes the keys.
func Open(o Options) (*Keyring, error) {
	r, err := load(o)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, err
	}

	r.set(r.valid[0], r.valid[0].id)
	if r.unsaved != nil {
		return nil, r.unsaved
	}
	return r, nil
}

// load determines the valid secrets without writing anything.
func load(o Options) (*Keyring, error) {
	r := &Keyring{o: o}
	r.read()
	if r.unread != nil {
		return nil, r.unread
	}
	if len(r.file) == 0 {
		return nil, fmt.Errorf("%s contains no secret: generate one with `%s` and give it to all nodes", o.Source, GenerateCommand)
	}

	if _, err := statedir.Load(filepath.Join(o.StateDir, endedFile), &r.ended); err != nil {
		return nil, fmt.Errorf("read the list of revoked secrets: %w; delete that file, and remove the revoked secrets from %s", err, o.Source)
	}
	r.stored = len(r.ended)

	// If all secrets are revoked, a random one isolates the node. A revoked one would connect it to removed nodes.
	oldest := materialOf(rand.Text() + rand.Text())
	if i := slices.IndexFunc(r.file, func(m material) bool { return !slices.Contains(r.ended, m.id) }); i >= 0 {
		oldest = r.file[i]
	} else {
		r.outcast = oldest.id
	}
	if n := len(oldest.text.Reveal()); n < least && !oldest.isIssued() {
		return nil, fmt.Errorf("the cluster's secret has only %d characters: generate one with `%s`", n, GenerateCommand)
	}

	r.valid = r.validFrom(oldest)
	return r, nil
}

// read updates r.file. It keeps the previous contents if the file is unusable, as a credential is while it is rewritten.
func (r *Keyring) read() {
	text, err := r.o.Read()
	if err != nil {
		r.unread = err
		return
	}
	if text == r.text && len(r.file) > 0 {
		r.unread = nil
		return
	}

	file, err := r.o.materials(text)
	r.unread = err
	if err != nil {
		return
	}
	r.text, r.file = text, file
	if r.o.Arbiter {
		r.written = "" // a renewed credential has new certificates for the same secrets
	}
}

// validFrom returns oldest and the acceptable secrets that follow it in the file.
func (r *Keyring) validFrom(oldest material) []material {
	if i := index(r.file, oldest.id); i >= 0 {
		oldest = r.file[i] // a renewed credential has a newer certificate
	}
	newer := slices.DeleteFunc(r.after(oldest), func(m material) bool { return m.weakness() != "" })
	return slices.Insert(newer, 0, oldest)
}

// after are the secrets of the file that may follow the oldest valid one. That one stays valid
// where the file has it no more: only an operator's command ends it.
func (r *Keyring) after(oldest material) []material {
	var out []material
	for _, m := range r.file[index(r.file, oldest.id)+1:] {
		if m.id != oldest.id && index(out, m.id) < 0 && !slices.Contains(r.ended, m.id) {
			out = append(out, m)
		}
	}
	return out
}

func index(in []material, id string) int {
	return slices.IndexFunc(in, func(m material) bool { return m.id == id })
}

// set has these be the oldest and the one in use, and brings the disk in step.
func (r *Keyring) set(oldest material, uses string) {
	r.valid = r.validFrom(oldest)
	if r.uses = uses; index(r.valid, uses) < 0 {
		r.uses = oldest.id
	}
	var unwritten, unstored error
	if is := fmt.Sprint(r.said().Valid, r.uses); is != r.written {
		if unwritten = write(r.o, r.valid, r.uses); unwritten == nil {
			r.written = is
		}
	}
	if r.stored < len(r.ended) {
		if unstored = statedir.Store(filepath.Join(r.o.StateDir, endedFile), r.ended); unstored == nil {
			r.stored = len(r.ended)
		}
	}
	if r.unsaved = errors.Join(unwritten, unstored); r.unsaved != nil {
		r.unsaved = fmt.Errorf("write the node's keys: %w", r.unsaved)
	}
}

// Reload takes in what the file has now, and says what this node has then.
func (r *Keyring) Reload() model.Secrets {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.read()
	r.set(r.valid[0], r.uses)
	return r.said()
}

// Status is what this node has.
func (r *Keyring) Status() model.Secrets {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.said()
}

func (r *Keyring) said() model.Secrets {
	out := model.Secrets{Active: r.uses, Revoked: slices.Clone(r.ended), Revoking: r.ends, Password: r.password}
	for _, m := range r.valid {
		out.Valid = append(out.Valid, m.id)
	}
	if r.unsaved != nil {
		out.Pending = []string{r.unsaved.Error()}
	}
	return out
}

// SyncWithPeers goes as far as the others have gone, and says whether that has changed anything.
func (r *Keyring) SyncWithPeers(others Peers) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	was, own := r.written, r.said()
	ended := others.ended(own.Valid)
	r.ended = append(r.ended, own.Valid[:ended]...)
	oldest := max(ended, others.oldest(own.Valid, index(r.file, own.Valid[0]) < 0))
	own.Valid = own.Valid[oldest:]
	r.set(r.valid[oldest], others.toUse(own))
	return r.written != was
}

// Announce has this node use a valid secret, and all that have it follow, until the function that
// it returns is called.
func (r *Keyring) Announce(id string) (over func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ends = true
	r.set(r.valid[0], id)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ends = false
	}
}

// RevokeBefore ends all secrets that are older than this one, for good.
func (r *Keyring) RevokeBefore(id string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := index(r.valid, id)
	if i < 0 {
		return fmt.Errorf("%s no longer contains the new secret", r.o.Source)
	}
	r.ended = append(r.ended, r.said().Valid[:i]...)
	r.set(r.valid[i], id)
	return r.unsaved
}

// Passwords returns those of the sidecar's own account and of the replication account. It is for data nodes only.
func (r *Keyring) Passwords() (own, replication secret.Secret) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.valid[0].ownPassword(), r.valid[0].replicationPassword()
}

// QuorumAgrees reports whether a quorum has the same oldest secret and the same custom replication password as this node.
//
// An arbiter has no password. It completes the quorum while a data node is down, but not while data nodes disagree
// about the password: it would side with both.
func (r *Keyring) QuorumAgrees(others Peers) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	id := r.valid[0].id
	disputed := slices.ContainsFunc(others, r.otherPassword)
	agrees := func(p Peer) bool {
		if p.Arbiter && disputed {
			return false
		}
		return p.ValidSecrets() != nil && p.ValidSecrets()[0] == id && !r.otherPassword(p)
	}
	return id != r.outcast && others.most(true, agrees)
}

// otherPassword reports whether this node and p are data nodes with different custom replication passwords.
func (r *Keyring) otherPassword(p Peer) bool {
	return !r.o.Arbiter && !p.Arbiter && p.Reported != nil && p.Reported.Password != r.password
}

// SetCustomPassword tells of a password for the replication account that is not made of the secret.
func (r *Keyring) SetCustomPassword(password secret.Secret) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.password = materialOf(r.o.Cluster + password.Reveal()).id
}

// WeakReason says why the oldest valid secret looks thought up; empty where it does not.
func (r *Keyring) WeakReason() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.valid[0].weakness()
}

// Source is where the secrets are read.
func (r *Keyring) Source() string { return r.o.Source }

// File is where one of the keys' files is.
func (r *Keyring) File(name string) string { return filepath.Join(r.o.Dir, name) }

// A gossip key that the group agrees on takes the place of the one that is made of the secret, and
// is known to all who had that secret then. So it bears a seal, as a comment in its key file.
const sealMark = "# "

// Seal marks the text of a key file as created while no older secret than this node's was valid. An arbiter cannot
// seal, so the data nodes soon replace a key that it has created.
func (r *Keyring) Seal(key string) string {
	if r.o.Arbiter {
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
	key, _, _ := strings.Cut(text, sealMark)
	return slices.ContainsFunc(r.valid, func(m material) bool { return text == key+m.seal(key) })
}

func (m material) seal(key string) string {
	return sealMark + hex.EncodeToString(m.derive("seal of " + key)[:16]) + "\n"
}
