// The call that estimates the size of a range. Any store answers it for the whole cluster.
#pragma once

#include "../usage.h"
#include "dispatcher.h"
#include "ranges.h"

namespace pinion::internal {

inline kj::Promise<Usage> estimate(Dispatcher& dispatcher, Deadline deadline, Range range) {
  checkOrder(range);
  if (isEmpty(range)) return Usage{};
  Plan plan{TrafficClass::READS, Effect::READ, deadline, range.start.size() + range.end.size()};
  auto send = [range = kj::mv(range)](Connection& to, const Plan& plan) {
    auto request = to.admin().usageRequest(plan.sizeHint());
    auto asked = request.initRanges(1)[0];
    asked.setStart(toData(range.start));
    asked.setEnd(toData(range.end));
    return request.send().dropPipeline();
  };
  auto read = [](UsageAnswer::Reader answer) {
    expect(answer.isEstimate() && answer.getEstimate().getRanges().size() == 1);
    auto usage = answer.getEstimate().getRanges()[0];
    return Usage{usage.getBytes(), usage.getKeys(), usage.getIsComplete()};
  };
  return dispatcher.call<Usage>(kj::mv(plan), kj::mv(send), read);
}

}  // namespace pinion::internal
