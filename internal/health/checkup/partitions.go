package checkup

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/slot"
)

// checkPartitionsEnd is the check of status: whether inserts have a partition, now and in the next days.
func (s *inspection) checkPartitionsEnd(ctx context.Context) finding.List {
	return s.eachPartitioned(ctx, func(t *partition.Table) finding.List { return t.JudgeEnd(s.state.At) })
}

// checkPartitions is the check of doctor, which adds who can maintain the partitions.
func (s *inspection) checkPartitions(ctx context.Context, o DoctorOptions) finding.List {
	return s.eachPartitioned(ctx, func(t *partition.Table) finding.List {
		return slices.Concat(t.JudgeOwners(), t.JudgePrivileges(o.Leader.Retention || o.Retention > 0), t.JudgeEnd(s.state.At))
	})
}

// eachPartitioned judges the tables that are partitioned by created_at, with the privileges of the leader's role. It
// asks nothing about other tables.
func (s *inspection) eachPartitioned(ctx context.Context, judge func(*partition.Table) finding.List) (l finding.List) {
	for cfg, one := range s.state.Each(s.Slot) {
		if one.Table == nil || one.Table.Kind != "p" { // relkind p is a partitioned table
			continue
		}
		err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			role, err := leaderRole(ctx, conn, s.state.Slot)
			if err != nil {
				return err
			}
			t, err := partition.InspectServed(ctx, conn, cfg.Table, role, s.state.Publication.Mark().Serves[cfg.Slot])
			if err == nil {
				l = append(l, judge(t)...)
			}
			return err
		})
		if err != nil && !errors.Is(err, partition.ErrNotByTime) {
			l.Unknown("partitions", "not checked: %s", slot.Explain(err))
			return l // skip the other tables, so that a silent server costs only one timeout
		}
	}
	return l
}

// leaderRole returns the role that holds the slot, or "" if none does or it is this session's.
func leaderRole(ctx context.Context, conn *pgx.Conn, held *slot.Slot) (role string, err error) {
	if held == nil || held.ActivePID == nil {
		return "", nil
	}
	err = conn.QueryRow(ctx, `SELECT coalesce(min(usename::text), '') FROM pg_stat_activity WHERE pid = $1::int AND usename <> session_user`,
		pgx.QueryExecModeExec, *held.ActivePID).Scan(&role)
	return role, err
}
