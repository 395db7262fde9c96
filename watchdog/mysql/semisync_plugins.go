package mysql

import (
	"context"
	"errors"
)

// LoadSemiSyncPlugins loads the semi-sync plugins that the server lacks, without creating a GTID.
func (s *Server) LoadSemiSyncPlugins(ctx context.Context) error {
	return s.with(ctx, func(ss *session) error {
		variables, err := ss.semiSync(ctx)
		if err != nil {
			return err
		}

		var installs []statement
		for _, side := range []string{"source", "replica"} {
			if _, loaded := variables["rpl_semi_sync_"+side+"_enabled"]; !loaded {
				text := "INSTALL PLUGIN rpl_semi_sync_" + side + " SONAME 'semisync_" + side + ".so'"
				installs = append(installs, statement{what: "load the semi-sync " + side + " plugin", text: text})
			}
		}
		if len(installs) == 0 {
			return nil
		}

		restore, err := ss.openForRoot(ctx)
		if err != nil {
			return err
		}
		return errors.Join(ss.run(ctx, changeTimeout, installs...), restore())
	})
}
