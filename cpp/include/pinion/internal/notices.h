// Passes notices to the program's callback.
#pragma once

#include "../notice.h"

#include <kj/async.h>

#include <functional>
#include <memory>

namespace pinion::internal {

class Notices {
  using Callback = std::function<void(const Notice&)>;

 public:
  explicit Notices(const Callback& given)
      : callback(given ? std::make_shared<Callback>(given) : nullptr) {}

  // The callback runs as an event of its own, which the client does not own. So it may call the
  // client, and even destroy it.
  void post(Notice notice) const {
    if (!callback) return;
    auto [due, trigger] = kj::newPromiseAndFulfiller<void>();
    auto delivered = due.then([weak = std::weak_ptr(callback), notice = std::move(notice)] {
      if (auto alive = weak.lock()) (*alive)(notice);
    });
    delivered.detach([](kj::Exception&& /*ofTheCallback*/) {});
    // Unlike `evalLater`, this runs before the result of a call that ends next.
    trigger->fulfill();
  }

  // The store's own message is left out, because it may name a key.
  void postUndetermined(const std::string& what, const std::string& endpoint) const {
    if (!callback) return;
    std::string message = what + " that was sent to " + endpoint + " may or may not take effect";
    post({Notice::Kind::UNDETERMINED, std::move(message), endpoint});
  }

 private:
  std::shared_ptr<Callback> callback;
};

}  // namespace pinion::internal
