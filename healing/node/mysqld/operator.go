package mysqld

import (
	"context"
)

// tellsWork is a manager that can tell whether an operator is at work on mysqld.
type tellsWork interface {
	Person(ctx context.Context) (at bool, reason string, err error)
}

// TellsWork says that mysqld's manager can tell who stopped it.
func (m *Instance) TellsWork() bool {
	_, tells := m.Service.(tellsWork)
	return tells
}

// AtWork asks mysqld's manager, where it can tell, whether an operator is at work
// on the server, and whether the guard against a start in mid-swap is in force.
func (m *Instance) AtWork(ctx context.Context) (string, error) {
	if s, ok := m.Service.(tellsWork); ok {
		if at, why, err := s.Person(ctx); err != nil || at {
			return "an operator is working on mysqld: " + why, err
		}
	}
	if s, ok := m.Service.(interface{ Check(context.Context) error }); ok {
		if err := s.Check(ctx); err != nil {
			return err.Error(), nil
		}
	}
	return "", nil
}
