package balance

// consent keeps the operator's answer to a repair's plan for the attempts that follow a migration.
type consent struct {
	agreed     *Plan  // nil until the operator has agreed
	sentBefore uint64 // events that the repair had sent when it showed that plan
	refusal    error  // of the last question
	toOrder    bool   // some agreed plan has promised the order of the commits; see checkOrder
}

// ask reports whether the operator agrees to the plan. It calls agree, unless the plan that was agreed last covers this
// one, and remembers the answer or the error for later attempts. sent counts the events of all attempts so far.
func (c *consent) ask(plan Plan, sent uint64, agree func(Plan) (bool, error)) (bool, error) {
	if c.agreed != nil && !outgrows(plan, *c.agreed, c.rest(sent)) {
		return true, nil
	}
	yes, err := agree(plan)
	if err != nil || !yes {
		c.refusal = err
		return false, err
	}
	c.agreed = &plan
	c.sentBefore = sent
	// Once a plan has promised the order of the commits, a later attempt that cannot keep it must warn.
	c.toOrder = c.toOrder || plan.Exact && plan.Send > 0
	return true, nil
}

// rest returns how many events of the agreed plan are not sent yet.
func (c *consent) rest(sent uint64) int {
	if c.agreed == nil {
		return 0
	}
	return c.agreed.Send - int(sent-c.sentBefore) //nolint:gosec // a count
}

// outgrows reports whether a plan goes beyond the earlier one that the operator has agreed to, so that the operator
// must be asked again. rest counts the unsent events of the earlier plan.
func outgrows(plan, earlier Plan, rest int) bool {
	switch {
	case plan.Slot != earlier.Slot, plan.Removed > earlier.Removed, plan.Earlier > earlier.Earlier:
		return true
	case plan.Slot: // the slot is gone
		// Without a slot every insert adds to the plan, and an uninterrupted repair sends those rows, too. So more
		// events need no new consent. Nor do more unknown ones, if the agreed plan had any: the new rows can be in
		// doubt as well.
		return plan.Unknown > 0 && earlier.Unknown == 0
	}
	return plan.Send > rest || plan.Unknown > earlier.Unknown
}
