package pinion

import (
	"context"

	"pinion.invalid/pinion/internal/generated"
	"pinion.invalid/pinion/internal/rpc"
)

// A Usage says about how much one replica of a range holds.
type Usage struct {
	// Bytes includes past versions and deleted values until a compaction removes them.
	Bytes uint64
	Keys  uint64
	// IsComplete is false if no replica has answered for a part of the range, which then counts
	// as empty.
	IsComplete bool
}

// Estimate returns the approximate size of a range, for raw and transactional keys together. It
// needs the right to read the range, and no scan or quorum.
func (c *Client) Estimate(ctx context.Context, keys Range) (Usage, error) {
	if err := keys.check(); err != nil {
		return Usage{}, err
	}
	if keys.isEmpty() {
		return Usage{IsComplete: true}, nil
	}
	ranges := []generated.AdminUsageRange{{Start: keys.Start, End: keys.End}}
	params := &generated.AdminUsageRequest{Ranges: ranges}
	var results generated.AdminUsageAnswer
	r := request{adminService, reads, generated.MethodAdminUsage, params, &results, nil}
	if err := c.do(ctx, c.admission.point, &r); err != nil {
		return Usage{}, err
	}
	if err := wrongCount(len(results.Estimate.Ranges), 1, reads); err != nil {
		return Usage{}, err
	}
	usage := &results.Estimate.Ranges[0]
	return Usage{usage.Bytes, usage.Keys, usage.IsComplete}, nil
}

// callAdmin sends a request once. Few programs need this service, so the greeting leaves it out.
func (l *link) callAdmin(b *budget, r *request) *Error {
	call := rpc.Call{Target: l.pinion, Method: generated.MethodPinionAdmin, Deadline: b.deadline}
	admin, failure := l.conn.Open(b.ctx, &call)
	if failure != nil {
		return fromFailure(failure, l.address, reads)
	}
	defer l.conn.Release(admin)
	return l.call(b, admin, r, nil)
}
