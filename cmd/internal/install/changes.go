package install

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/secret"
	"resilver/healing/node/sandbox"
	"resilver/healing/topology/role"
	"resilver/watchdog/admin"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/statedir"
)

func (p *planner) planBinary(ctx context.Context) error {
	if p.packaged {
		return nil
	}
	text, err := os.ReadFile(p.Binary)
	if err != nil {
		return fmt.Errorf("read the resilver binary: %w", err)
	}
	if there, err := os.ReadFile(p.Root + p.binaryPath); err == nil && bytes.Equal(there, text) {
		return nil
	}
	p.restartSidecar = true
	what := ""
	if p.exists(p.binaryPath) {
		what = "replace " + p.binaryPath
		if is, err := p.Run(ctx, p.binaryPath, "version"); err == nil {
			what += ", currently " + strings.TrimSpace(is)
		}
	}
	_, err = p.planWrite(file{p.binaryPath, 0o755, string(text)}, what)
	return err
}

// planDonorUser creates the system user that serves clones. That user has no privileges except to connect to mysqld.
func (p *planner) planDonorUser(context.Context) error {
	name := p.Config.Donor.OSUser
	if _, err := user.Lookup(name); err == nil {
		return nil
	}
	p.addCommand("useradd", "--system", "--no-create-home", "--shell", "/usr/sbin/nologin", name)
	return nil
}

func (p *planner) planConfigFiles(context.Context) error {
	files := maps.Clone(p.secretFiles)
	files[bundle.ConfigFile] = p.configText
	for _, name := range slices.Sorted(maps.Keys(files)) {
		mode := fs.FileMode(0o600)
		if strings.HasSuffix(name, ".crt") || name == bundle.ConfigFile {
			mode = 0o644
		}
		what := ""
		if there, err := os.Stat(p.Root + bundle.ConfigDir + name); err == nil && name == bundle.ConfigFile { // its owner's
			mode = there.Mode().Perm()
			if len(p.editedKeys) > 0 {
				what = "change " + strings.Join(p.editedKeys, " and ") + " in " + bundle.ConfigDir + name
			}
		}
		changed, err := p.planWrite(file{bundle.ConfigDir + name, mode, files[name]}, what)
		if err != nil {
			return err
		}
		// Certificates are read anew by themselves, and who else is there tells gossip.
		silent := strings.HasSuffix(name, ".crt") || name == p.Node+".key" || name == bundle.ConfigFile && slices.Equal(p.editedKeys, []string{"cluster.join"})
		p.restartSidecar = p.restartSidecar || changed && !silent
	}
	return nil
}

func (p *planner) planOptions(ctx context.Context) error {
	s := p.Server
	opens := p.sidecarMakesPrimaryWritable(ctx)
	wanted := s.requiredOptions(opens)
	if p.Config.Policy.SemiSync != config.SemiSyncManual {
		wanted = append(wanted, s.syncBinlogOption())
	}
	p.missingOptions = s.findMissingOptions(wanted)
	p.Notes = append(p.Notes, append(p.missingOptions.Conflicting, s.readOnlyWarnings(s.nextStartOptions(), opens)...)...)
	if note := filepath.Join(p.Config.StateDir, role.StateFile); opens && s.Observation.Writable() && !s.IsReplica() && !s.isNewReplica && !p.exists(note) {
		p.Notes = append(p.Notes, "from now on this primary starts read-only, and its sidecar makes it writable; if another failover tool does that, run `resilver config set policy.open_primary=never`")
		p.addChange("record in "+note+" that the primary is writable", func(context.Context) error { // its next start may come before its sidecar's first
			return errors.Join(os.MkdirAll(p.Root+p.Config.StateDir, 0o700), statedir.Store(p.Root+note, role.PersistentState{WasWritable: true}))
		})
	}
	if len(p.missingOptions.Lines) == 0 {
		return nil
	}
	at := locateOptionFiles(s.Program.Args)
	if at.mainFile == "" {
		return fmt.Errorf("mysqld reads no option file: create one with these lines, then retry: %s", strings.Join(p.missingOptions.Lines, ", "))
	}
	text, err := readOptionFile(p.Root + at.ownFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", at.ownFile, err)
	}
	own := file{at.ownFile, 0o644, withLines(cmp.Or(p.ownOptionsText, string(text)), at.section, p.missingOptions.Lines)}
	p.addChange(fmt.Sprintf("add to %s: %s", at.ownFile, strings.Join(p.missingOptions.Lines, ", ")), func(context.Context) error { return p.write(own) })
	if at.needsInclude {
		line := "!include " + at.ownFile
		p.addChange("add to "+at.mainFile+": "+line, func(context.Context) error { return p.appendLine(at.mainFile, line) })
	}
	p.addChange("verify that mysqld reads these options", func(ctx context.Context) error {
		return s.verifyOptionsAreRead(ctx, at.ownFile, p.missingOptions.Lines)
	})
	return nil
}

// sidecarMakesPrimaryWritable reports whether policy.open_primary is auto. It asks the sidecar, because the key may
// have been set cluster-wide.
func (p *planner) sidecarMakesPrimaryWritable(ctx context.Context) bool {
	value := p.Config.Policy.OpenPrimary
	if daemon, err := admin.Dial(p.Config.Admin.Socket); err == nil {
		all, _ := daemon.Config(ctx) // one that does not say goes by its file
		for _, n := range all.Nodes {
			if n.Name == all.Node {
				value = cmp.Or(n.Key("policy.open_primary").Value, value)
			}
		}
	}
	return value == config.OpenPrimaryAuto
}

// verifyOptionsAreRead proves that the next start will go by the new lines.
func (s *Server) verifyOptionsAreRead(ctx context.Context, path string, lines []string) error {
	now, err := sandbox.OptionFiles(ctx, s.commandLine())
	if err != nil {
		return err
	}
	has := sandbox.ParseOptions(now)
	for _, line := range lines {
		name, value, _ := strings.Cut(line, "=")
		if !strings.Contains(has[name], sandbox.ParseValue(value)) {
			return fmt.Errorf("mysqld does not read %s: copy its lines into an option file that mysqld reads, then retry", path)
		}
	}
	return nil
}

// planAccounts: accounts, plugins and what can be set without a restart.
func (p *planner) planAccounts(ctx context.Context) error {
	s, e := p.Server, mysql.Installation{Plugins: p.Server.InactivePlugins, Globals: p.missingOptions.Globals}
	who := Accounts{Flavor: s.Observation.Flavor, Sidecar: "root", Mysqld: s.User}
	if file := p.Config.MySQL.PasswordFile; file != "" {
		var err error
		if who.Password, err = secret.FromFile(file); err != nil {
			return err
		}
	}
	sidecar, donor := who.SidecarGrants(p.Config), who.DonorGrants(p.Config)
	if !s.hasAccountWithGrants(ctx, sidecar) {
		e.Accounts = append(e.Accounts, sidecar)
	}
	missing, err := s.sql.MissingForDonor(ctx, donor.Name)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		e.Accounts = append(e.Accounts, donor)
	}
	if e.NeverExpire, err = p.accountsThatCanExpire(ctx, sidecar); err != nil {
		return err
	}
	var what []string
	for _, plugin := range e.Plugins {
		what = append(what, "load the plugin "+plugin)
	}
	for _, o := range e.Accounts {
		what = append(what, "create the account "+o.Name+"@localhost")
	}
	for _, account := range e.NeverExpire {
		what = append(what, "turn off password expiry for "+account.String())
	}
	for _, name := range slices.Sorted(maps.Keys(e.Globals)) {
		what = append(what, "set "+name+"="+e.Globals[name])
	}
	if len(what) > 0 {
		p.addChange("in mysqld, with sql_log_bin=0: "+strings.Join(what, ", "), func(ctx context.Context) error { return s.sql.Install(ctx, e) })
	}
	return nil
}

// hasAccountWithGrants says that the sidecar's account is there with its rights.
func (s *Server) hasAccountWithGrants(ctx context.Context, o mysql.GrantsOptions) bool {
	as, err := mysql.Open(mysql.Options{Socket: s.Socket, User: o.Name, Password: o.Password, Timeout: 10 * time.Second, Logger: s.logger, VerifyPID: s.socketOwnerCheck(ctx)})
	if err != nil {
		return false
	}
	defer func() { _ = as.Disconnect() }()
	missing, err := as.MissingGrants(ctx, o.Checksum, o.Repair)
	return err == nil && len(missing) == 0
}
