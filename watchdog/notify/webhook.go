package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"syscall"
	"time"

	"resilver/config"
	"resilver/config/secret"
	"resilver/watchdog/sys/statedir"
)

// requestTimeout bounds a request, from the name lookup to the response's header.
const requestTimeout = 10 * time.Second

// Webhook posts messages to the URL in a file. The URL is a secret, so no error contains any part of it, or of the
// response, which may repeat it.
type Webhook struct {
	file   string
	format string
	client *http.Client
	reads  statedir.Reader[urlResult]
}

type urlResult struct {
	url secret.Secret
	err error
}

// NewWebhook returns a Webhook that reads its URL from cfg.WebhookFile before each request. proxy selects the HTTP
// proxy, like the field of that name in [http.Transport].
func NewWebhook(cfg config.Notify, proxy func(*http.Request) (*url.URL, error)) *Webhook {
	return &Webhook{file: cfg.WebhookFile, format: cfg.WebhookFormat, client: &http.Client{
		Transport:     &http.Transport{Proxy: proxy, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Timeout:       requestTimeout,
	}}
}

// CheckFile returns an error if no valid URL can be read from the webhook's file.
func (w *Webhook) CheckFile() error {
	_, err := w.url()
	return err
}

// FormatMismatch returns an error if the webhook's URL belongs to a known chat service that cannot display messages in
// the configured format. Otherwise it returns nil. [Webhook.Send] does not refuse such a URL, because a Microsoft Teams
// Workflows URL may lead to a custom flow that does read the JSON.
func (w *Webhook) FormatMismatch() *FormatError {
	address, _ := w.url() // CheckFile reports the error
	mismatch, _ := errors.AsType[*FormatError](CheckFormat(address, w.format))
	return mismatch
}

// url reads the webhook's URL from its file, and gives up if the read takes longer than statedir.SyncTimeout.
func (w *Webhook) url() (secret.Secret, error) {
	result, err := w.reads.Read(statedir.SyncTimeout, func() urlResult {
		address, err := ReadURL(w.file)
		return urlResult{address, err}
	})
	if err != nil {
		return secret.Secret{}, fmt.Errorf("read %s: %w", w.file, err)
	}
	return result.url, result.err
}

// Send posts a message to the webhook once. The error is a [*StatusError] if the HTTP server responded with a status
// other than 2xx.
func (w *Webhook) Send(ctx context.Context, m Message) error {
	address, err := w.url()
	if err != nil {
		return err
	}
	body, err := encode(m, w.format)
	if err != nil {
		return fmt.Errorf("encode the message: %w", err)
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address.Reveal(), bytes.NewReader(body))
	if err != nil {
		return withoutURL(err)
	}
	addQuery(request.URL, w.format)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("User-Agent", "resilver")

	response, err := w.client.Do(request)
	if err != nil {
		return withoutURL(err)
	}
	_ = response.Body.Close()
	if response.StatusCode/100 == 2 {
		return nil
	}

	refusal := &StatusError{Code: response.StatusCode}
	if refusal.Temporary() {
		refusal.RetryAfter = retryAfter(response.Header.Get("Retry-After"), time.Now())
	}
	return refusal
}

// StatusError is a response with a status other than 2xx.
type StatusError struct {
	Code       int
	RetryAfter time.Duration // 0 if the receiver named none
}

func (e *StatusError) Error() string {
	text := fmt.Sprintf("the receiver responded with HTTP %d %s", e.Code, http.StatusText(e.Code))
	if e.Code/100 == 3 {
		text += " (resilver follows no redirects, so use the final URL)"
	}
	return text
}

// Temporary reports whether the same request may succeed later.
func (e *StatusError) Temporary() bool { return e.Code == http.StatusTooManyRequests || e.Code >= 500 }

// retryAfter returns the wait that a Retry-After header asks for, as a number of seconds or a date (RFC 9110, section
// 10.2.3). It returns 0 for anything else.
func retryAfter(header string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(header); err == nil {
		return max(0, at.Sub(now))
	}
	return 0
}

// withoutURL replaces an error of net/http by a fixed description that reveals no part of the secret webhook URL.
// Unwrapping the url.Error is not enough: the errors inside name the host, which is the secret with some services, or
// quote the response.
func withoutURL(err error) error {
	_, isDNS := errors.AsType[*net.DNSError](err)
	_, isCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	errno, isErrno := errors.AsType[syscall.Errno](err)
	netErr, isNet := errors.AsType[net.Error](err)

	peer := "the receiver"
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "proxyconnect" {
		peer = "the proxy"
	}

	switch {
	case errors.Is(err, context.Canceled):
		return context.Canceled
	case isDNS:
		return fmt.Errorf("cannot resolve the host name of %s", peer)
	case isCertificate:
		return fmt.Errorf("the TLS certificate of %s is expired, is for another name, or is from a CA that this host does not trust", peer)
	case errors.Is(err, http.ErrSchemeMismatch):
		return errors.New("the URL begins with https, but the receiver does not use TLS")
	case isErrno:
		return fmt.Errorf("the connection to %s failed: %w", peer, errno)
	case isNet && netErr.Timeout():
		return fmt.Errorf("%s did not respond within %s", peer, requestTimeout)
	}
	return errors.New("the receiver or the proxy closed the connection, refused it, or sent an invalid response")
}
