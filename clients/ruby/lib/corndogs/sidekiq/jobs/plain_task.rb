# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Builds the job of a task that has only a function and arguments, as from the command line or a schedule.
    module PlainTask
      class UnknownClass < Error; end

      class << self
        def to_job(task, value)
          raise Payload::Invalid, "the task needs the label `function`, with the name of a job class" unless task.function

          # Rails loads classes only inside its reloader.
          job = nil
          ::Sidekiq.default_configuration[:reloader].call { job = build(job_class(task.function), task, value) }
          job.except("corndogs", "pool", "client_class")
        end

        private

        def job_class(name)
          found = Object.const_get(name)
          return found if found.is_a?(Class) && (found.include?(::Sidekiq::Job) || active_job?(found))

          raise UnknownClass, "#{name} is not a job class"
        rescue NameError => e
          raise UnknownClass, "cannot load the job class #{name}: #{e.message.lines.first.chomp}"
        end

        def active_job?(job_class) = defined?(::ActiveJob::Base) && job_class < ::ActiveJob::Base

        def build(job_class, task, value)
          options = job_class.respond_to?(:get_sidekiq_options) ? job_class.get_sidekiq_options : {}
          return options.merge("class" => job_class.name, "args" => arguments(value)) unless active_job?(job_class)

          wrapper = ::ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper
          data = job_class.new.tap { |job| job.queue_name = task.queue }.serialize
          data.update("job_id" => task.uuid, "arguments" => keyword_arguments(value))
          wrapper.get_sidekiq_options.merge(options, "class" => wrapper.name, "wrapped" => job_class.name, "args" => [data])
        end

        def arguments(value)
          return value if value.is_a?(Array)
          return [] if value.nil? || value == {}

          value.is_a?(Hash) && value.keys == ["args"] && value["args"].is_a?(Array) ? value["args"] : [value]
        end

        def keyword_arguments(value)
          list = arguments(value)
          value.is_a?(Hash) && list == [value] ? [value.merge("_aj_ruby2_keywords" => value.keys)] : list
        end
      end
    end
  end
end
