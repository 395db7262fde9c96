package web

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"encoding/json"
	"io/fs"
	"net/http"

	"resilver/watchdog/admin"
	"resilver/watchdog/sys/unixhttp"
)

// files holds the status page, which needs no build step. It displays the same status and history as the CLI.
//
//go:embed page
var files embed.FS

// contentSecurityPolicy forbids external resources and inline scripts.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// pageVersion returns a hash of the page's files. An open page reloads itself when the hash changes, such as after an
// upgrade of the sidecar.
func pageVersion(dir fs.FS) string {
	sum := sha256.New()
	_ = fs.WalkDir(dir, ".", func(path string, _ fs.DirEntry, _ error) error {
		content, _ := fs.ReadFile(dir, path) // empty for a directory
		_, _ = sum.Write(content)
		return nil
	})
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// pageHandler returns the handler of the status page and its JSON data. The function view determines which JSON fields
// the client sees: admin.OperatorJSON shows all, and admin.PublicJSON only the public ones.
func (o Options) pageHandler(view func(any) json.Marshaler) http.Handler {
	dir, _ := fs.Sub(files, "page") // cannot fail for an embedded directory
	fileServer := http.FileServerFS(dir)
	version := pageVersion(dir)

	mux := http.NewServeMux()
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-cache") // the sidecar may be upgraded
		fileServer.ServeHTTP(w, r)
	})
	mux.HandleFunc("GET /status.json", func(w http.ResponseWriter, r *http.Request) {
		status, err := o.Node.Status(r.Context())
		w.Header().Set("Page", version)
		o.writeResponse(w, view(status), err)
	})
	mux.HandleFunc("GET /history.json", func(w http.ResponseWriter, r *http.Request) {
		records, err := o.Node.RebuildHistory(r.Context())
		w.Header().Set("Page", version)
		o.writeResponse(w, view(admin.HistoryForDisplay(records)), err)
	})
	return mux
}

// writeResponse sends value as JSON. If err is not nil, it logs err instead, and responds with status 503 and no
// details.
func (o Options) writeResponse(w http.ResponseWriter, value any, err error) {
	if err != nil {
		o.Logger.Warn("status page request failed", "error", err)
		http.Error(w, "status unavailable: see the sidecar's log", http.StatusServiceUnavailable)
		return
	}
	unixhttp.WriteJSON(w, http.StatusOK, value)
}
