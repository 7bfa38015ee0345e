# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Replaces methods in the classes of Sidekiq's API. Prepending would bypass the patches that other gems have prepended.
    module Overrides
      class << self
        # The replacements apply to the objects for which the block is true. In them, `super` calls Sidekiq's method.
        def apply(target, replacements, &applies)
          return if target.include?(replacements)

          names = replacements.instance_methods(false) + replacements.private_instance_methods(false)
          originals = names.to_h { |name| [name, unpatched(target, name)] }.compact
          target.include(replacements, callers_of(originals))
          originals.each { |name, original| dispatch(target, name, original, replacements.instance_method(name), applies) }
          replacements.private_instance_methods(false).intersection(originals.keys).each { target.send(:private, _1) }
        end

        private

        def unpatched(target, name)
          return unless target.method_defined?(name) || target.private_method_defined?(name)

          patches = target.ancestors.take_while { |ancestor| ancestor != target }
          method = target.instance_method(name)
          method = method.super_method while method && patches.include?(method.owner)
          method
        end

        def callers_of(originals)
          Module.new do
            originals.each do |name, original|
              define_method(name) { |*args, &block| original.bind_call(self, *args, &block) }
              ruby2_keywords(name)
            end
          end
        end

        def dispatch(target, name, original, replacement, applies)
          target.remove_method(name) if original.owner == target
          choose = ->(object) { !Compatibility.testing? && (applies.nil? || applies.call(object)) ? replacement : original }
          # sidekiq-unique-jobs passes options only to a method whose arity shows a required parameter.
          if original.parameters.assoc(:req)
            target.define_method(name) { |first, *args, &block| choose.call(self).bind_call(self, first, *args, &block) }
          else
            target.define_method(name) { |*args, &block| choose.call(self).bind_call(self, *args, &block) }
          end
          target.send(:ruby2_keywords, name)
        end
      end
    end
  end
end
