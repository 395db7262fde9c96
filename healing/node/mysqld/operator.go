package mysqld

import (
	"context"
)

// operatorDetector is a manager that can tell whether an operator is at work on mysqld.
type operatorDetector interface {
	OperatorActive(ctx context.Context) (at bool, reason string, err error)
}

// DetectsOperator says that mysqld's manager can tell who stopped it.
func (m *Instance) DetectsOperator() bool {
	_, tells := m.Service.(operatorDetector)
	return tells
}

// ServiceBlocker asks mysqld's manager, where it can tell, whether an operator is at work
// on the server, and whether the guard against a start in mid-swap is in force.
func (m *Instance) ServiceBlocker(ctx context.Context) (string, error) {
	if s, ok := m.Service.(operatorDetector); ok {
		if at, why, err := s.OperatorActive(ctx); err != nil || at {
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
