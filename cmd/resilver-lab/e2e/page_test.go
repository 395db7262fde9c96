//go:build proof

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestStatusPage checks what Chromium renders while a replica is rebuilt. With `make screenshots` it takes the manual's
// screenshots.
func TestStatusPage(t *testing.T) {
	t.Parallel()
	c := upWith(t, lab.Options{Engine: lab.MySQL, DataMB: 150, SidecarConfig: map[string]string{"donor.max_rate": "12MiB"}})
	db2, page := c.Node(2), "http://"+c.Node(1).HTTPAddress()+"/"
	if code, said := runResilver(t, c.Node(3), "drill", "--follow"); code != 0 {
		t.Fatal(said)
	}
	injectFault(t, c, db2, "row-missing")
	must(t, lab.WaitFor(t.Context(), time.Minute, "db2 to copy", func(ctx context.Context) (bool, string) {
		self, err := db2.OwnStatus(ctx)
		if err != nil || self.Rebuild == nil {
			return false, fmt.Sprint(err)
		}
		return self.Rebuild.Bytes > 20<<20, fmt.Sprint(self.Rebuild.Bytes)
	}))
	requirePageShows(t, page, "DEGRADED: the primary db1 is writable; db2 is being rebuilt", "db2 is being rebuilt from db3 with clone", `aria-current="step">stage<`, `role="progressbar"`, "behind db1, donor (BACKUPING)",
		">passed<", "rehearse: ")
	pictures := cmp.Or(os.Getenv("RESILVER_SCREENSHOTS"), t.TempDir())
	chromium(t, page, "--window-size=1100,1000", "--screenshot="+filepath.Join(pictures, "page.png"))
	chromium(t, page, "--window-size=500,1320", "--force-dark-mode", "--screenshot="+filepath.Join(pictures, "page-phone.png"))

	// What somebody wrote stays text.
	if code, said := runResilver(t, c.Node(3), "pause", "--node", "db3", "--reason", `<img src=x onerror="document.title='taken'">`); code != 0 {
		t.Fatal(said)
	}
	awaitHealed(t, db2, 1)
	requirePageShows(t, page, ">healed<", "row-missing, cloned from db3", "&lt;img src=x onerror=", "<title>DEGRADED: the primary db1 is writable; automatic recovery is paused")

	// Why a broken node is not healed, and what ends that.
	injectFault(t, c, c.Node(3), "row-missing")
	must(t, lab.WaitFor(t.Context(), time.Minute, "db3 to be refused a rebuild", func(ctx context.Context) (bool, string) {
		self, err := c.Node(3).OwnStatus(ctx)
		return err == nil && strings.Contains(self.Detail, "blocked by safety check paused"), fmt.Sprint(self, err)
	}))
	requirePageShows(t, page, "db3 is not replicating", "blocked by safety check paused", `class="way"`, "<code>resilver resume --node db3</code>")
}

// requirePageShows renders the page for some seconds, and requires each text in it.
func requirePageShows(t *testing.T, page string, want ...string) {
	t.Helper()
	dom := chromium(t, page, "--dump-dom")
	for _, text := range want {
		if !strings.Contains(dom, text) {
			t.Errorf("the page lacks %q: %s", text, dom)
			return
		}
	}
}

// chromium loads the page in a new headless browser.
func chromium(t *testing.T, page string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	args = append([]string{"--headless=new", "--no-sandbox", "--disable-gpu", "--hide-scrollbars", "--user-data-dir=" + t.TempDir(),
		"--virtual-time-budget=3000"}, args...)
	cmd := exec.CommandContext(ctx, "chromium", append(args, page)...)
	var errors strings.Builder
	cmd.Stderr = &errors
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("chromium: %v: %s", err, errors.String())
	}
	return string(out)
}
