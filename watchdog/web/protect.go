package web

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"

	"resilver/config/quote"

	toolkit "github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v4"
)

// protectPage returns a handler that serves the status page with access control. Authenticated clients get fullPage,
// which includes server messages that may quote data. Other clients get publicPage if they connect on loopback, and are
// refused otherwise. The passwords and TLS settings come from the file o.Config (the configuration key
// http.web_config). The returned TLS configuration is for the whole port, and is nil without TLS.
func (o Options) protectPage(listener net.Listener, publicPage, fullPage http.Handler) (http.Handler, *tls.Config, error) {
	guarded := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case o.isAuthenticated(r):
			fullPage.ServeHTTP(w, r)
		case isLocal(r):
			publicPage.ServeHTTP(w, r)
		default:
			http.Error(w, "Remote access to the status page requires passwords in http.web_config.\n"+
				"No password is needed on the node itself or through ssh -L 7375:127.0.0.1:7375. `resilver status` shows the same information.", http.StatusForbidden)
		}
	})
	if o.Config == "" {
		return guarded, nil, nil
	}

	// The exporter toolkit installs its handler and TLS configuration only on a server that it runs. So it gets a
	// listener that fails at once, and both are taken from the server afterwards.
	server := &http.Server{Handler: guarded, ReadHeaderTimeout: readTimeout}
	err := toolkit.Serve(closedListener{listener}, server, &toolkit.FlagConfig{WebConfigFile: &o.Config}, o.Logger)
	if !errors.Is(err, errListenerClosed) {
		return nil, nil, fmt.Errorf("read http.web_config: %w", err)
	}
	return server.Handler, o.withLastGoodTLS(server.TLSConfig), nil
}

// withLastGoodTLS changes config, which comes from the Prometheus exporter toolkit, to keep using the last readable TLS
// settings and certificate if their files become unreadable or invalid. The toolkit reads those files again for each
// connection, and the load balancers' health checks use the same port. A mistake in a file that is deployed to all
// nodes would otherwise take all of them out of the load balancer. It returns config, or nil if TLS is not in use.
func (o Options) withLastGoodTLS(config *tls.Config) *tls.Config {
	if config == nil || config.GetConfigForClient == nil {
		return nil
	}

	readConfig := config.GetConfigForClient
	load := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		loaded, err := readConfig(hello)
		if err != nil {
			return nil, err
		}
		certificate, err := loaded.GetCertificate(hello)
		if err != nil {
			return nil, err
		}
		loaded.GetCertificate = nil
		loaded.Certificates = []tls.Certificate{*certificate}
		return loaded, nil
	}

	var (
		mu          sync.Mutex
		lastGood    *tls.Config
		loggedError string
	)
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		mu.Lock()
		defer mu.Unlock()

		loaded, err := load(hello)
		if err == nil {
			lastGood = loaded
			loggedError = ""
			return loaded, nil
		}

		if lastGood == nil {
			return nil, err
		}
		if quote.Changed(&loggedError, err.Error()) {
			o.Logger.Warn("cannot read http.web_config; keeping the previous TLS settings", "error", err)
		}
		return lastGood, nil
	}

	// This sets lastGood. The toolkit has just read the same files without an error.
	_, _ = config.GetConfigForClient(nil)
	return config
}

// closedListener fails its first Accept, which makes a server return without handling a connection.
type closedListener struct{ net.Listener }

var errListenerClosed = errors.New("nothing is accepted here")

func (closedListener) Accept() (net.Conn, error) { return nil, errListenerClosed }
func (closedListener) Close() error              { return nil }

// CheckConfig validates a file with the TLS settings and passwords of the HTTP port, as named by the configuration key
// http.web_config. It returns the error with which [Listen] would reject the file.
func CheckConfig(file string) error { return toolkit.Validate(file) }

// isAuthenticated reports whether a request came with a verified client certificate or a valid password. It does not
// check the password itself. The request must already have passed the Prometheus exporter toolkit, which rejects wrong
// passwords, so it is enough that the web configuration file o.Config requires one. A certificate, in contrast, is
// looked up on the connection. That the file demands certificates proves nothing: the connection or the port may have
// been opened before it did.
func (o Options) isAuthenticated(r *http.Request) bool {
	return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 || o.Config != "" && requiresPassword(o.Config)
}

// requiresPassword reports whether file, the HTTP port's web configuration, demands basic authentication. It reads the
// file on every call, as the Prometheus exporter toolkit does for every request.
func requiresPassword(file string) bool {
	var c struct {
		Users map[string]string `yaml:"basic_auth_users"`
	}
	text, err := os.ReadFile(file)
	return err == nil && yaml.Unmarshal(text, &c) == nil && len(c.Users) > 0
}

// isLocal reports whether a request arrived on loopback with a loopback name in its Host header. Checking the header
// prevents DNS rebinding, by which any web page in a local browser could otherwise read the status page.
func isLocal(r *http.Request) bool {
	localAddr, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if localAddr == nil || !localAddr.IP.IsLoopback() {
		return false
	}

	host, _, err := net.SplitHostPort(r.Host)
	if err != nil {
		host = r.Host
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
