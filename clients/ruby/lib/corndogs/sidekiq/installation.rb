# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Connects the patches to Sidekiq's classes.
    module Installation
      PATCHES = {
        Client: [Patches::Client], Manager: [Patches::Manager], Processor: [Patches::Processor],
        JobRetry: [Patches::JobRetry], Launcher: [Patches::Launcher],
        Queue: [Api::Queue], JobRecord: [Api::JobRecord], SortedEntry: [Api::SortedEntry], Stats: [Api::Stats],
        ScheduledSet: [Api::JobSet], RetrySet: [Api::JobSet], DeadSet: [Api::JobSet, Api::DeadSet], Paginator: [Api::Paginator]
      }.freeze

      def self.run(config)
        Compatibility.check_gems
        %w[api component launcher paginator].each { |name| require "sidekiq/#{name}" }
        PATCHES.each { |name, patches| ::Sidekiq.const_get(name, false).prepend(*patches) }
        ::Sidekiq::Queue.singleton_class.prepend(Api::Queues)
        ::Sidekiq::Scheduled::Poller.prepend(Patches::Poller)
        config[:fetch_class] ||= Fetch
        config[:scheduled_enq] ||= Import
        WithoutRedis.install unless Sidekiq.settings.redis?
      end
    end
  end
end
