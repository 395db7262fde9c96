package gossip

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"resilver/watchdog/sys/retry"
)

const (
	// keyCheckInterval is how often a node checks whether the cluster has agreed on a new key.
	keyCheckInterval = 2 * time.Second
	// useNewKeyAfter is the age at which a new key is used for sending. Every member must know it by then.
	useNewKeyAfter = 20 * time.Second
	// dropOldKeysAfter is the age of a new key at which older keys are no longer accepted. Every member must be using
	// the new one by then.
	dropOldKeysAfter = 2 * useNewKeyAfter
)

// KeyChange is a gossip key that the cluster has agreed to switch to.
type KeyChange struct {
	Key      []byte
	AgreedAt time.Time // when it was agreed on, according to the clock of one of the nodes
}

// acceptedKeys returns the keys that decrypt gossip at the given time. The first one also encrypts. It starts with the
// keys in the key file, and applies each key change that the cluster has agreed on. The new key of a change goes
// through three stages as it ages. At first it only decrypts, then it also encrypts, and finally it replaces all older
// keys.
func acceptedKeys(fileKeys [][]byte, changes []KeyChange, now time.Time) [][]byte {
	keys := slices.Clone(fileKeys)
	for _, change := range changes {
		age := now.Sub(change.AgreedAt)
		keys = slices.DeleteFunc(keys, func(key []byte) bool { return bytes.Equal(key, change.Key) })

		switch {
		case age >= dropOldKeysAfter:
			keys = [][]byte{change.Key}
		case age >= useNewKeyAfter:
			keys = slices.Insert(keys, 0, change.Key)
		default:
			keys = append(keys, change.Key)
		}
	}
	return keys
}

// localKeyChanges returns the new gossip encryption keys that the cluster has agreed on. Each key's AgreedAt, from
// which the switch to that key is timed, is adjusted because this node's clock may differ. If a node switched keys much
// earlier or later than the others, they could not decrypt its gossip.
//
// The adjusted time is chosen once, when this node first sees the key. It is never in the future. If other members are
// reachable, it is also recent enough that this node still accepts the previous key.
func (g *Gossip) localKeyChanges(now time.Time) []KeyChange {
	if g.opts.KeyChanges == nil {
		return nil
	}

	changes := g.opts.KeyChanges()
	for i, change := range changes {
		key := string(change.Key)
		if _, seen := g.keyAgreedAt[key]; !seen {
			age := max(0, now.Sub(change.AgreedAt))
			if g.directory.aliveCount() > 1 {
				// Other members are reachable with the previous key, so they still use it. Do not drop it yet.
				age = min(age, useNewKeyAfter)
			}
			g.keyAgreedAt[key] = now.Add(-age)
		}
		changes[i].AgreedAt = g.keyAgreedAt[key]
	}
	return changes
}

// keyRotationLoop keeps memberlist's keyring up to date until ctx is cancelled. The cluster can agree on new gossip
// encryption keys. The loop periodically works out which keys apply by now, and installs them.
func (g *Gossip) keyRotationLoop(ctx context.Context, keyring *memberlist.Keyring) {
	for retry.Wait(ctx, retry.UntilNextTick(keyCheckInterval)) == nil {
		now := time.Now()
		want := acceptedKeys(g.opts.Keys, g.localKeyChanges(now), now)
		if keyringMatches(keyring, want) {
			continue
		}

		if err := updateKeyring(keyring, want); err != nil {
			g.log.Error("cannot rotate the gossip keys", "err", err)
			continue
		}
		g.log.Info("gossip keys changed", "understood", len(want))
	}
}

// keyringMatches reports whether the keyring holds exactly the wanted keys, and encrypts with the first of them.
func keyringMatches(keyring *memberlist.Keyring, want [][]byte) bool {
	sorted := func(keys [][]byte) [][]byte { return slices.SortedFunc(slices.Values(keys), bytes.Compare) }
	return bytes.Equal(keyring.GetPrimaryKey(), want[0]) &&
		slices.EqualFunc(sorted(keyring.GetKeys()), sorted(want), bytes.Equal)
}

// updateKeyring makes the keyring hold exactly the wanted keys, and encrypt with the first of them. It adds keys before
// it removes any, so the keyring is never empty.
func updateKeyring(keyring *memberlist.Keyring, want [][]byte) error {
	for _, key := range want {
		if err := keyring.AddKey(key); err != nil {
			return err
		}
	}
	if err := keyring.UseKey(want[0]); err != nil {
		return err
	}

	// Remove from the end, because RemoveKey shifts the later keys within the slice that its readers are using.
	for _, key := range slices.Backward(keyring.GetKeys()) {
		if slices.ContainsFunc(want, func(wanted []byte) bool { return bytes.Equal(wanted, key) }) {
			continue
		}
		if err := keyring.RemoveKey(key); err != nil {
			return err
		}
	}
	return nil
}

// KeyringStatus returns the key that this node encrypts gossip with, and the number of keys that it accepts. It returns
// nil and 0 before [Gossip.Start], and if gossip is not encrypted.
func (g *Gossip) KeyringStatus() (activeKey []byte, keyCount int) {
	g.lifecycle.Lock()
	defer g.lifecycle.Unlock()

	if g.lifecycle.keys == nil {
		return nil, 0
	}
	return g.lifecycle.keys.GetPrimaryKey(), len(g.lifecycle.keys.GetKeys())
}
