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

// The page is plain files, as they are written. It asks for the two values that the
// command line shows, too.
//
//go:embed page
var files embed.FS

// contentSecurityPolicy has a browser take nothing from elsewhere, and run no text as a script.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// pageVersion names the page by what it holds: one that a browser has open since before the
// sidecar was replaced loads itself anew.
func pageVersion(dir fs.FS) string {
	sum := sha256.New()
	_ = fs.WalkDir(dir, ".", func(path string, _ fs.DirEntry, _ error) error {
		text, _ := fs.ReadFile(dir, path) // none of a directory
		_, _ = sum.Write(text)
		return nil
	})
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// pageHandler has the routes of the status page, which tell as much as admin.OperatorJSON or admin.PublicJSON does.
func (o Options) pageHandler(tell func(any) json.Marshaler) http.Handler {
	mux := http.NewServeMux()
	dir, _ := fs.Sub(files, "page") // it is embedded
	file, made := http.FileServerFS(dir), pageVersion(dir)
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-cache") // another version may answer next time
		file.ServeHTTP(w, r)
	})
	mux.HandleFunc("GET /status.json", func(w http.ResponseWriter, r *http.Request) {
		status, err := o.Node.Status(r.Context())
		w.Header().Set("Page", made)
		o.writeResponse(w, tell(status), err)
	})
	mux.HandleFunc("GET /history.json", func(w http.ResponseWriter, r *http.Request) {
		records, err := o.Node.History(r.Context())
		w.Header().Set("Page", made)
		o.writeResponse(w, tell(admin.HistoryOf(records)), err)
	})
	return mux
}

func (o Options) writeResponse(w http.ResponseWriter, value any, err error) {
	if err != nil {
		o.Logger.Warn("status page request failed", "error", err)
		http.Error(w, "status unavailable: see the sidecar's log", http.StatusServiceUnavailable)
		return
	}
	unixhttp.WriteJSON(w, http.StatusOK, value)
}
