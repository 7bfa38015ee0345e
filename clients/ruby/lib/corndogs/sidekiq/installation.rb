# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Connects the patches to Sidekiq's classes.
    module Installation
      PATCHES = {
        Client: [Patches::Client], Manager: [Patches::Manager], Processor: [Patches::Processor],
        JobRetry: [Patches::JobRetry], Launcher: [Patches::Launcher], Paginator: [Api::Paginator]
      }.freeze
      OVERRIDES = [
        [:Queue, Api::Queue], [:Stats, Api::Stats], [:DeadSet, Api::DeadSet],
        *%i[ScheduledSet RetrySet DeadSet].product([Api::BulkActions])
      ].freeze

      def self.run(config)
        Compatibility.check_gems
        %w[api component launcher paginator].each { |name| require "sidekiq/#{name}" }
        PATCHES.each { |name, patches| ::Sidekiq.const_get(name, false).prepend(*patches) }
        override_api
        UniqueJobs.install
        ::Sidekiq::Scheduled::Poller.prepend(Patches::Poller)
        config[:fetch_class] ||= Fetch
        config[:scheduled_enq] ||= Import
        WithoutRedis.install unless Sidekiq.settings.redis?
      end

      # The sets of other gems stay in Redis.
      def self.override_api
        OVERRIDES.each { |name, replacements| Overrides.apply(::Sidekiq.const_get(name, false), replacements) }
        Overrides.apply(::Sidekiq::Queue.singleton_class, Api::Queues)
        Overrides.apply(::Sidekiq::JobSet, Api::JobSet) { |set| Api::JobSet.stored?(set) }
        Overrides.apply(::Sidekiq::SortedEntry, Api::SortedEntry) { |entry| Api::JobSet.stored?(entry.parent) }
        Overrides.apply(::Sidekiq::JobRecord, Api::JobRecord)
      end
      private_class_method :override_api
    end
  end
end
