package mysql

import (
	"cmp"
	"context"
	"errors"
	"time"

	"resilver/config/quote"
)

// pluginGrant is for INSTALL PLUGIN. An older installation has it only through the privileges for row repair.
var pluginGrant = grant{"INSERT", "mysql.plugin"}

// pluginTimeout bounds the wait for a backup's lock.
const pluginTimeout = 2 * time.Second

// LoadSemiSyncPlugins installs whichever of MySQL's two semi-sync plugins are not loaded yet. The installation creates
// no GTID, and survives a restart. useLegacyNames selects the old master and slave plugins. It applies only if neither
// plugin is loaded and the server version still ships the old ones.
func (s *Server) LoadSemiSyncPlugins(ctx context.Context, useLegacyNames bool) error {
	return s.withSession(ctx, func(ss *session) error {
		variables, err := ss.readSemiSyncVariables(ctx)
		if err != nil {
			return err
		}
		installs := variables.pluginInstalls(useLegacyNames && ss.version.number < 90000)
		if len(installs) == 0 {
			return nil
		}

		restore, err := ss.suspendSuperReadOnly(ctx)
		if err != nil {
			return err
		}
		return errors.Join(ss.run(ctx, pluginTimeout, installs...), restore())
	})
}

// pluginInstalls returns the statements that load the missing semi-sync plugins. If one plugin is loaded, the other
// gets the same naming, either source/replica or master/slave. Otherwise useLegacyNames selects master/slave.
func (v semiSyncVariables) pluginInstalls(useLegacyNames bool) (installs []statement) {
	source := v[sourceSide+"enabled"].Name
	replica := v[replicaSide+"enabled"].Name
	if loaded := cmp.Or(source, replica); loaded != "" {
		useLegacyNames = loaded != modernName(loaded)
	}

	sides := []string{"source", "replica"}
	if useLegacyNames {
		sides = []string{"master", "slave"}
	}
	for i, loaded := range []string{source, replica} {
		if loaded == "" {
			plugin := "rpl_semi_sync_" + sides[i]
			installs = append(installs, statement{
				what: "load the semi-sync " + sides[i] + " plugin",
				text: "INSTALL PLUGIN " + plugin + " SONAME " + quote.Literal("semisync_"+sides[i]+".so"),
			})
		}
	}
	return installs
}

// MissingPluginGrants returns the GRANT statements that the sidecar's account needs to load plugins, or none if it has
// the privilege.
func (s *Server) MissingPluginGrants(ctx context.Context) ([]string, error) {
	return inSession(ctx, s, func(ss *session) ([]string, error) { return ss.missingGrantStatements(ctx, []grant{pluginGrant}) })
}
