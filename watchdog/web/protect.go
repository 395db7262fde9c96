package web

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"resilver/config/quote"
	"sync"

	toolkit "github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v4"
)

// protectPage gives the page its guard: all of it is for who has proven something by the
// exporter toolkit's rules, because it holds what servers say of their data. To others
// it is open on loopback alone, without that. Their TLS is that of the whole port.
func (o Options) protectPage(l net.Listener, open, all http.Handler) (http.Handler, *tls.Config, error) {
	guarded := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case o.isAuthenticated(r):
			all.ServeHTTP(w, r)
			return
		case isLocal(r):
			open.ServeHTTP(w, r)
			return
		}
		http.Error(w, "Remote access to the status page requires passwords in http.web_config.\n"+
			"No password is needed on the node itself or through ssh -L 7375:127.0.0.1:7375. `resilver status` shows the same information.", http.StatusForbidden)
	})
	if o.Config == "" {
		return guarded, nil, nil
	}
	// The toolkit has no other way to its handler than a server that it runs.
	s := &http.Server{Handler: guarded, ReadHeaderTimeout: readTimeout}
	err := toolkit.Serve(closedListener{l}, s, &toolkit.FlagConfig{WebConfigFile: &o.Config}, o.Logger)
	if !errors.Is(err, errListenerClosed) {
		return nil, nil, fmt.Errorf("read http.web_config: %w", err)
	}
	return s.Handler, o.withLastGoodTLS(s.TLSConfig), nil
}

// withLastGoodTLS has TLS go on by the last configuration and certificate that could be read.
// The toolkit reads both with each connection, and health checks come by the same port:
// a mistake in a file, made on all nodes at once, would leave clients none of them.
func (o Options) withLastGoodTLS(c *tls.Config) *tls.Config {
	if c == nil || c.GetConfigForClient == nil { // passwords alone
		return nil
	}
	var (
		read = c.GetConfigForClient
		mu   sync.Mutex
		last *tls.Config
		said string // what was wrong, told once
	)
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		mu.Lock()
		defer mu.Unlock()
		now, err := read(hello)
		if err == nil {
			var pair *tls.Certificate
			if pair, err = now.GetCertificate(hello); err == nil {
				now.GetCertificate, now.Certificates = nil, []tls.Certificate{*pair}
				last, said = now, ""
				return now, nil
			}
		}
		if last == nil {
			return nil, err
		}
		if quote.Changed(&said, err.Error()) {
			o.Logger.Warn("cannot read http.web_config; keeping the previous TLS settings", "error", err)
		}
		return last, nil
	}
	_, _ = c.GetConfigForClient(nil) // the toolkit has just read the same
	return c
}

// closedListener is a listener that ends its server before it has accepted anything.
type closedListener struct{ net.Listener }

var errListenerClosed = errors.New("nothing is accepted here")

func (closedListener) Accept() (net.Conn, error) { return nil, errListenerClosed }
func (closedListener) Close() error              { return nil }

// CheckConfig finds what Listen would refuse of a web configuration.
func CheckConfig(file string) error { return toolkit.Validate(file) }

// isAuthenticated says that a request that the toolkit has let in came with a certificate that was
// verified, or with a password. What the file says of certificates is no proof: a
// connection, or a port without TLS, may be older than it.
func (o Options) isAuthenticated(r *http.Request) bool {
	return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 || o.Config != "" && requiresPassword(o.Config)
}

// requiresPassword says that a web configuration lets nobody in without one. The toolkit reads
// the file with each request, too.
func requiresPassword(file string) bool {
	var c struct {
		Users map[string]string `yaml:"basic_auth_users"`
	}
	text, err := os.ReadFile(file)
	return err == nil && yaml.Unmarshal(text, &c) == nil && len(c.Users) > 0
}

// isLocal says that a request was sent on this machine, and to it by a name that only
// this machine has: else any page in a browser here could have its own name lead to
// loopback, and read this one.
func isLocal(r *http.Request) bool {
	here, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = r.Host
	}
	ip := net.ParseIP(host)
	return here != nil && here.IP.IsLoopback() && (host == "localhost" || ip != nil && ip.IsLoopback())
}
