package admin

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync/atomic"

	"filippo.io/age"

	"resilver/config/secret"
)

// LentIdentity is an age identity that an operator supplies for one operation. No secret may appear on the admin socket,
// whose requests are logged. So the client encrypts it to a key that the sidecar makes for one request, and then forgets.
type LentIdentity struct {
	Identity secret.Secret `json:"-"`
	Sealed   []byte        `json:"sealed_identity,omitempty"`
}

// sealingKey is the response with the public half of that key.
type sealingKey struct {
	Recipient string `json:"recipient"`
}

// seal fills in l.Sealed, if there is an identity.
func (c *Client) seal(ctx context.Context, l *LentIdentity) error {
	if l.Identity.IsZero() {
		return nil
	}
	var key sealingKey
	if err := c.post(ctx, "sealing-key", struct{}{}, &key); err != nil {
		return err
	}
	recipient, err := age.ParseHybridRecipient(key.Recipient)
	if err != nil {
		return err
	}

	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipient)
	if err != nil {
		return err
	}
	_, _ = io.WriteString(w, l.Identity.Reveal()) // Close returns the error
	err = w.Close()
	l.Sealed = sealed.Bytes()
	return err
}

// unsealer holds the newest sealing key until it is used.
type unsealer struct {
	key atomic.Pointer[age.HybridIdentity]
}

func (u *unsealer) handleNewKey(*http.Request, string) (any, error) {
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		return nil, err
	}
	u.key.Store(key)
	return sealingKey{key.Recipient().String()}, nil
}

// unseal fills in l.Identity, if the request has one.
func (u *unsealer) unseal(l *LentIdentity) error {
	if l.Sealed == nil {
		return nil
	}
	const stale = "the age identity was encrypted for another request, or the sidecar has restarted; repeat the command"
	key := u.key.Swap(nil)
	if key == nil {
		return UsageErrorf(stale)
	}

	var text []byte
	r, err := age.Decrypt(bytes.NewReader(l.Sealed), key)
	if err == nil {
		text, err = io.ReadAll(r)
	}
	if err != nil {
		return UsageErrorf(stale)
	}
	*l = LentIdentity{Identity: secret.New(string(text))}
	return nil
}
