# frozen_string_literal: true

# Checks that the signatures and the source have the same public methods, with the same required parameters.
require "rbs"
require "corndogs/sidekiq"

# These override Sidekiq's methods, and have Sidekiq's signatures.
PATCHES = /::(Api|Patches|WithoutRedis)\b/

def declared(node, owner)
  prefix = "#{owner}#{node.respond_to?(:kind) && node.kind == :singleton ? "." : "#"}#{node.name}"
  case node
  when RBS::AST::Declarations::Module, RBS::AST::Declarations::Class
    node.members.flat_map { |member| declared(member, "#{owner}::#{node.name}") }
  when RBS::AST::Members::MethodDefinition then ["#{prefix}/#{node.overloads[0].method_type.type.required_positionals.size}"]
  when RBS::AST::Members::AttrReader then ["#{prefix}/0"]
  when RBS::AST::Members::AttrWriter then ["#{prefix}=/1"]
  when RBS::AST::Members::AttrAccessor then ["#{prefix}/0", "#{prefix}=/1"]
  else []
  end
end

def implemented(owner, prefix)
  names = owner.public_instance_methods(false) + (owner.private_instance_methods(false) & [:initialize])
  names.map { |name| "#{prefix}#{name}/#{owner.instance_method(name).parameters.count { |kind, _| kind == :req }}" }
end

signatures = Dir["#{__dir__}/../../sig/*.rbs"].flat_map do |path|
  RBS::Parser.parse_signature(File.read(path)).last.flat_map { |node| declared(node, "") }
end
owners = ObjectSpace.each_object(Module).select { |owner| owner.name&.start_with?("Corndogs") && owner.name !~ PATCHES }
source = owners.flat_map do |owner|
  methods = implemented(owner, "::#{owner}#")
  owner < Struct ? methods.grep_v(/=/) : methods + implemented(owner.singleton_class, "::#{owner}.")
end
problems = (source - signatures).map { "#{_1} has no signature" } + (signatures - source).map { "#{_1} does not exist" }
abort problems.join("\n") if problems.any?
